// Package remote holds the options with which tidal runs ssh.
package remote
