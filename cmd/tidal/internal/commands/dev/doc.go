// Package dev implements `tidal dev`, which runs a cluster of local processes for experiments.
package dev
