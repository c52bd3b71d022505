//! The console with an `s3://` URL, in processes that have only the variables of the manual.

use std::path::PathBuf;
use std::process::{Child, Command};

use crate::Result;

const ARCHIVE: &str = "s3://archive/console";
const SAVED: &str = "s3://archive/saved";

struct Operator {
    dir: PathBuf,
    port: u16,
}

/// A host, which is killed when this is dropped.
struct Host(Child);

impl Drop for Host {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

impl Operator {
    fn command(&self, line: &str, secret: &str) -> Result<Command> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("--dir").arg(&self.dir).args(line.split(' '));
        command.env_clear().envs([
            ("AWS_ENDPOINT", &*format!("http://127.0.0.1:{}", self.port)),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_REGION", "us-east-1"),
            ("AWS_ACCESS_KEY_ID", "key"),
            ("AWS_SECRET_ACCESS_KEY", secret),
        ]);
        Ok(command)
    }

    fn start(&self, archive: &str) -> Result<Host> {
        let line = format!("run --id=1 --seeds=1=127.0.0.1:7001 --log=warn --archive={archive}");
        let host = Host(self.command(&line, "secret")?.spawn()?);
        self.says("wait --timeout=60s")?;
        Ok(host)
    }

    /// Returns the output of a command that succeeds.
    fn says(&self, line: &str) -> Result<String> {
        let output = self.command(line, "secret")?.output()?;
        if !output.status.success() {
            return Err(format!("`{line}` has failed: {output:?}").into());
        }
        Ok(String::from_utf8(output.stdout)?)
    }
}

pub(crate) fn check(port: u16) -> Result {
    let dirs = tempfile::tempdir()?;
    let [first, second] = ["first", "second"].map(|name| Operator {
        dir: dirs.path().join(name),
        port,
    });
    let host = first.start(ARCHIVE)?;
    for line in ["create a", "execute a good", "execute a bad"] {
        first.says(line)?;
    }
    let commands = first.says("commands a --last=1")?;
    let index = commands
        .lines()
        .nth(1)
        .and_then(|row| row.split(' ').next());
    first.says(&format!(
        "restore a --yes --before={}",
        index.ok_or("no command")?
    ))?;
    assert_eq!(first.says("query a")?, "1\n");
    first.says(&format!("backup --all --to={SAVED}"))?;
    first.says("spans a")?;
    drop(host);

    // Without a host, the console reads the bucket itself.
    let verify = format!("verify --from={ARCHIVE}");
    first.says(&verify)?;
    assert_eq!(
        first.command(&verify, "wrong")?.output()?.status.code(),
        Some(74)
    );

    let _host = second.start("s3://archive/second")?;
    second.says(&format!("restore --all --from={SAVED}"))?;
    assert_eq!(second.says("query a")?, "1\n");
    Ok(())
}
