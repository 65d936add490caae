// Package proxy implements `tidal proxy`, which serves a cluster in plaintext to the programs of one machine.
package proxy
