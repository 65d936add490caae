// Package apierr builds the common refusals of a node that have only a message, and reads them. An error with a hint or
// other fields is an api.Error literal.
package apierr
