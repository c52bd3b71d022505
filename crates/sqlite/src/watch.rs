//! The rows of a query, again whenever they have changed.

use std::marker::PhantomData;

use quorate::{Applied, Watch};
use serde::de::DeserializeOwned;

use crate::{Error, Output, SqlError};

/// Rows of one query: the present ones, and then each result that differs from the last. As a
/// [`Watch`], it leaves out results that pass quickly.
#[derive(Debug)]
pub struct RowsWatch<T> {
    pub(crate) answers: Result<Watch<Result<Output, SqlError>>, SqlError>,
    pub(crate) row: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> RowsWatch<T> {
    /// Waits for the next rows, and returns them with their log index.
    ///
    /// # Errors
    /// [`Error`]. The watch can be asked again after each.
    ///
    /// # Cancel safety
    /// Safe to cancel: the watch goes on following the log.
    pub async fn next(&mut self) -> Result<Applied<Vec<T>>, Error> {
        let answers = self.answers.as_mut().map_err(|error| error.clone())?;
        let answer = answers.next().await?;
        Ok(Applied {
            position: answer.position,
            reply: answer.reply?.rows()?,
        })
    }
}
