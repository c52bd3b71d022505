//! Tests of the orders, and of the stored forms.
