// Package provision sets up nodes on machines that have the package, over the system's ssh: `tidal cluster create` and
// `tidal node add`. Keys are created on the machines, and only public files and tokens are sent.
package provision
