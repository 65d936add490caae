// Package remote runs the commands with which tidal reaches other machines, such as ssh, kubectl and the operator's own.
// It limits their time, keeps secrets out of their errors, and holds the options of ssh.
package remote
