// Package nats is the built-in profile for NATS with or without JetStream. DESIGN.md lists its hazards.
package nats
