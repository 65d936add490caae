// Package healthy rolls one real, healthy cluster of a system with its profile.
//
// Its check needs neither root nor ssh, and asserts no time, so `make rolls` runs it on each system for each change.
package healthy
