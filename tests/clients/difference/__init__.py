"""Seeded configurations of nats-server and Mosquitto, and clients that find out what a server allows."""
