package machine

import (
	"context"
	"slices"
	"strings"

	"tidal/roll/systems"
)

// This file recognises the systems that tidal can roll among the listeners of a machine.

// SystemTidal is the name of a node of tidal itself. Package systems has the other names.
const SystemTidal = "tidal"

// RunningSystem is a node of a system that tidal can roll.
type RunningSystem struct {
	Name string
	Unit string // It is empty if the node has no systemd unit of its own.
}

// RunningSystems returns the systems that listen on the machine. It may return one several times.
func (m Machine) RunningSystems(ctx context.Context) ([]RunningSystem, error) {
	all, err := m.listeners(ctx)
	return systemsAmong(all), err
}

func systemsAmong(all []listener) []RunningSystem {
	var running []RunningSystem
	for _, l := range all {
		if name := l.system(); name != "" {
			running = append(running, RunningSystem{Name: name, Unit: l.unit})
		}
	}
	return running
}

// system returns the name of the system that the listener belongs to, or "".
func (l listener) system() string {
	isUnit := func(names ...string) bool {
		name, _, _ := strings.Cut(strings.ReplaceAll(l.unit, "@", "."), ".")
		return slices.Contains(names, name)
	}

	switch {
	case l.program == "etcd":
		return systems.Etcd
	case l.program == "patroni" || isUnit("patroni"): // Its program may have the name of Python.
		return systems.Patroni
	case l.program == "nats-server":
		return systems.NATS
	case l.isLoopback: // The programs below also serve as a local cache or proxy, which has no peers.
		return ""
	case l.program == "valkey-server" || l.program == "redis-server":
		return systems.Valkey
	case isUnit("tidal"), l.program == "tidal" && l.unit == "": // The archiver and the proxy have other units.
		return SystemTidal
	}
	return ""
}
