// Package shell holds the parts that all commands share: the streams and the environment,
// arguments and common flags, contexts and connections, output, errors and exit codes.
package shell
