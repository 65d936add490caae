// Package interop tests tidal with other projects' programs. Each of its folders is a part of the release check: one for
// each system that has a profile, one for the poolers, and one for certificates. The package itself has the rest: rolls
// behind HAProxy and over ssh, and a generated client.
package interop
