//! The service on real processes.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod runbook;
mod site;
mod worker;

use serde_json::Value;

use self::site::{Program, Site, until};

const PROGRAM: Program = Program {
    installed: env!("CARGO_BIN_EXE_jobq"),
    next: env!("CARGO_BIN_EXE_jobq"),
    http_variable: "QUORATE_API",
};

impl Site {
    fn execute(&self, tenant: &str, command: &Value) -> Value {
        let reply = self.json(&format!("execute tenants/{tenant} '{command}'"));
        assert!(!reply.is_null(), "{command} to {tenant} has failed");
        reply
    }

    /// Waits until a number in the overview of a tenant has this value.
    fn until_has(&self, tenant: &str, wanted: u64, field: &str) {
        until(&format!("{tenant} with {wanted} {field}"), || {
            self.json(&format!("query tenants/{tenant}"))[field] == wanted
        });
    }
}
