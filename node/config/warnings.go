package config

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"
)

// Check is Validate, and also refuses a node that others cannot reach because node.listen was left out. A node starts
// with such a configuration, since a local proxy may forward to it.
func (e *Effective) Check() error {
	if err := e.Validate(); err != nil {
		return err
	}
	if p := e.unreachable(); p != nil && e.Origin["node.listen"] == "default" {
		return p
	}
	return nil
}

// Warnings returns the values of a valid configuration that are probably mistakes.
func (e *Effective) Warnings() (all []*KeyError) {
	if p := e.unreachable(); p != nil {
		all = append(all, p)
	}
	for _, x := range []struct{ key, value string }{{"disk.ballast", e.Config.Disk.Ballast}, {"disk.reserve", e.Config.Disk.Reserve}} {
		if n, err := strconv.Atoi(x.value); err == nil && n > 0 && n < 1<<20 {
			all = append(all, &KeyError{Key: x.key, Text: fmt.Sprintf("%q has no unit, and means bytes", x.value), Hint: "did you mean " + x.value + "MiB?"})
		}
	}
	return all
}

// unreachable returns the problem of a node that listens on loopback and advertises another host, or nil.
func (e *Effective) unreachable() *KeyError {
	n := e.Config.Node
	u, _ := url.Parse(n.Advertise) // Validate reports an error
	if u == nil || u.Port() == "" || !loopback(n.Listen) || loopback(n.Advertise) || strings.HasSuffix(u.Hostname(), ".localhost") {
		return nil
	}
	text := "it is " + n.Listen
	if e.Origin["node.listen"] == "default" {
		text = "it is missing, so the node listens on " + n.Listen
	}
	return &KeyError{
		Key: "node.listen", Text: text + ", where other machines cannot reach it as " + n.Advertise,
		Hint: fmt.Sprintf("set it to 0.0.0.0:%s; behind a proxy on this machine, set it to the loopback address", u.Port()),
	}
}
