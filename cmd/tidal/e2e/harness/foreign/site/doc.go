// Package site runs a cluster of another system as an operator has it: with mutual TLS, behind a real sshd, and with
// clients that never retry. It also has the checks that are the same for all systems.
package site
