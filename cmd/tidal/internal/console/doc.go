// Package console holds what all commands share: the streams and the environment, arguments and common flags, and the
// printing of tables, notes, progress and errors.
package console
