// Package nodefile writes the configuration of a node that a command sets up.
package nodefile
