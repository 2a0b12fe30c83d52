//! Serves NATS, MQTT, WebSocket and HTTP clients.
