// Package commands tests top, lock, the commands for rows and the example programs against real nodes, also on terminals.
package commands
