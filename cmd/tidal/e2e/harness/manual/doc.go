// Package manual reads the steps of a page of the manual, and compares the output that the page shows with real output.
// The scripts in e2e/deploy do the same with lib.sh.
package manual
