// Package duration parses the durations that users type, in flags, files and requests, and has all forms in which tidal prints one.
package duration
