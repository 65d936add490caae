// Package compare checks that the replicas of a table agree, on request and periodically.
//
// Each replica hashes its state at a mark that the owner appends to the log. A replica that differs from the
// majority is quarantined.
package compare
