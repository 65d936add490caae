// Package handshake finds out which certificates any TLS server presents and accepts.
package handshake
