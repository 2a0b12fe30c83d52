//! Tests of the translations. `tests/clients/test_import.py` compares them with the real servers.

mod any_input;
mod damaged;
mod mosquitto;
mod nats;
mod support;
