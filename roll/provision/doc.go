// Package provision sets up nodes on machines. It does so over ssh on machines that have the package: keys are then
// created on the machines, and only public files and tokens are sent. It also writes the folders that an operator takes to
// the machines instead.
package provision
