// Package files replaces the operator's files atomically and durably, and locks them.
package files
