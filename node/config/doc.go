// Package config loads and validates a node's configuration: the keys of tidal.toml, their defaults, and the origin of
// each value.
//
// The order of precedence is flags, environment, file, defaults. Load reads the values and Validate checks them.
// Neither accesses the network or any other file.
//
// It is for tools that write or check a node's configuration.
package config
