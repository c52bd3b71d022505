//! Puts the values of a statement in the order of its parameters.
//!
//! The client does that, so hosts of any version get only values by position.

use crate::tokens::tokens;
use crate::{SqlError, Value};

/// Returns the values in the order in which SQLite numbers the parameters.
pub(crate) fn in_order(sql: &str, mut values: Vec<Value>) -> Result<Vec<Value>, SqlError> {
    if values.iter().any(|value| matches!(value, Value::Named(_))) {
        values = by_name(sql, &values).map_err(SqlError::Invalid)?;
    } else if values.len() > 1 && sql.contains(['$', ':', '@']) {
        check_numbers(sql)?;
    }
    for (number, value) in (1..).zip(&values) {
        let why = match value {
            Value::Invalid(why) => why,
            Value::Named(_) => "it has two names",
            _ => continue,
        };
        return Err(SqlError::Invalid(format!("parameter {number}: {why}")));
    }
    Ok(values)
}

/// Returns each parameter where it first appears.
fn parameters(sql: &str) -> impl Iterator<Item = &str> {
    let mut seen = std::collections::BTreeSet::new();
    let texts = tokens(sql).map(|token| token.text);
    texts.filter(move |text| text.starts_with(['?', '$', ':', '@']) && seen.insert(*text))
}

/// To SQLite, `$2` is only a name, which gets the first value if it stands first.
fn check_numbers(sql: &str) -> Result<(), SqlError> {
    let mut last = (0, "");
    for name in parameters(sql).filter(|name| !name.starts_with('?')) {
        let Ok(number) = name[1..].parse::<u64>() else {
            continue;
        };
        if number < last.0 {
            return Err(SqlError::Refused(format!(
                "`{}` stands before `{name}`, so the order of the values is ambiguous: write \
                 `?{}` and `?{number}`, or bind them by name",
                last.1, last.0
            )));
        }
        last = (number, name);
    }
    Ok(())
}

fn by_name(sql: &str, values: &[Value]) -> Result<Vec<Value>, String> {
    const MIXED: &str = "bind either all parameters by name, or all by position";
    let fits = |given: &str, parameter: &str| given == parameter || given == &parameter[1..];
    let parameters: Vec<_> = parameters(sql).collect();
    if parameters
        .iter()
        .any(|parameter| parameter.starts_with('?'))
    {
        return Err(MIXED.into());
    }
    let mut named = Vec::new();
    for value in values {
        let Value::Named(pair) = value else {
            return Err(MIXED.into());
        };
        if !parameters.iter().any(|parameter| fits(&pair.0, parameter)) {
            return Err(format!("the statement has no parameter `{}`", pair.0));
        }
        named.push(&**pair);
    }
    let ordered = parameters.iter().map(|parameter| {
        let mut given = named.iter().filter(|(name, _)| fits(name, parameter));
        match (given.next(), given.next()) {
            (Some((_, value)), None) => Ok(value.clone()),
            (None, _) => Err(format!("the parameter `{parameter}` has no value")),
            _ => Err(format!("the parameter `{parameter}` has several values")),
        }
    });
    ordered.collect()
}
