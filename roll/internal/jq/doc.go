// Package jq evaluates the jq expressions of probes, within limits of time and memory. An
// expression sees only the probe's answer and the node's values. It cannot read the environment,
// files or modules.
package jq
