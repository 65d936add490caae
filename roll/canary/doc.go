// Package canary sends requests like a client during a roll, and records their results, for clusters that count no
// requests themselves.
package canary
