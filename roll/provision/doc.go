// Package provision sets up nodes on machines that have the package, over ssh. Keys are created on the machines, and only
// public files and tokens are sent.
package provision
