// Package nats tests tidal on a real NATS: healthy and damaged clusters under a roll and in top.
package nats
