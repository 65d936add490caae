// Package duration parses the durations that users type: in flags, files and requests.
package duration
