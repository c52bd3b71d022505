//! Tests of the links over real protocols.
#![allow(unreachable_pub, reason = "modules share their parts")]

mod holding;
mod network;
mod scenarios;
mod scripts;
mod support;
