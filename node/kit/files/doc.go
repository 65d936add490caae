// Package files reads the operator's files up to a limit, replaces them atomically and durably, and locks them.
package files
