// Package binaries keeps a node's binary and its replacements on disk: it receives, checks,
// installs and rolls them back, and runs a new binary on trial.
package binaries
