// Package delivery tests the renewal and the rotation of another system's certificates through the commands, on small TLS
// servers that stand for its nodes.
package delivery
