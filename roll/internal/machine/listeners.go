package machine

import (
	"context"
	_ "embed" // for the script
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidal/roll/profile/systems"
)

// This file asks a machine what listens on its TCP ports.

//go:embed listeners.sh
var listenersScript string

const listenersLimit = time.Minute

// start tells what starts a listener. listeners.sh prints these words. It also prints "boot" for a unit that starts at
// boot, and "unknown" if systemd cannot tell, as for a container.
type start string

const (
	startOnDemand start = "demand"   // A socket, a timer, a path or D-Bus starts its unit.
	startDisabled start = "disabled" // Nothing starts its unit at boot.
	startStatic   start = "static"   // Nothing starts its unit at boot, and the unit cannot be enabled.
	startByHand   start = "hand"     // Somebody has started it in a login session, and has detached it.
	startInLogin  start = "login"    // It is a forwarding of ssh, or ends with a login.
)

// listener is a socket that listens on a TCP port.
type listener struct {
	port       int
	isLoopback bool
	// mayBeRandom is set if the port is in the range from which the kernel picks for a program that wants any port.
	mayBeRandom bool

	start   start
	unit    string // It is empty if the listener has no systemd unit of its own.
	program string // It is empty for a port of the kernel, or of a socket unit.
}

// owner names the listener's unit or program. It leaves out a unit's instance, which often differs between machines.
func (l listener) owner() string {
	switch {
	case l.unit != "":
		return regexp.MustCompile(`@.*\.`).ReplaceAllString(l.unit, "@.")
	case l.program != "":
		return l.program
	}
	return "the kernel"
}

// isService reports whether the listener should be there again after a reboot.
func (l listener) isService() bool {
	if l.start == startOnDemand || l.start == startInLogin {
		return false
	}

	// For example, a mount of NFS starts rpc.statd and the kernel's lockd, and an editor leaves its server behind.
	isOfKernel := l.unit == "" && l.program == ""
	isLeftByLogin := l.start == startByHand && l.isLoopback
	isHelper := l.start == startStatic || isOfKernel || isLeftByLogin
	return !isHelper || !l.mayBeRandom
}

// listeners returns all sockets that listen on a TCP port of the machine.
func (m Machine) listeners(ctx context.Context) ([]listener, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, listenersLimit, fmt.Errorf("it did not end within %s", listenersLimit))
	defer cancel()

	_, output, err := m.askScript(ctx, listenersScript)
	if err != nil {
		return nil, fmt.Errorf("tidal needs the right to run `sudo sh` over ssh, and its script failed: %w", err)
	}
	return parseListeners(output)
}

// parseListeners reads the output of listeners.sh.
func parseListeners(output string) ([]listener, error) {
	lines := strings.Split(output, "\n")

	var lowestRandom, highestRandom int
	if _, err := fmt.Sscanf(lines[0], "random %d %d", &lowestRandom, &highestRandom); err != nil {
		return nil, fmt.Errorf("the machine's list of ports begins with %.80q", lines[0])
	}

	// The kernel prints each word of an address with its lowest byte first. These are 127.0.0.0/8, its form in IPv6, and ::1.
	loopback := regexp.MustCompile(`^((0{16}FFFF0000)?.{6}7F|0{24}01000000)$`)
	format := regexp.MustCompile(`^([0-9A-F]+) (\d{1,5}) ([a-z]+) (?:-|([!-~]{1,255})) (?:-|([!-~]{1,64}))$`)

	var all []listener
	for _, line := range lines[1:] {
		fields := format.FindStringSubmatch(line)
		if fields == nil {
			return nil, fmt.Errorf("the machine's list of ports has the line %.80q", line)
		}

		port, _ := strconv.Atoi(fields[2]) // The format allows only a few digits.
		all = append(all, listener{
			port:        port,
			isLoopback:  loopback.MatchString(fields[1]),
			mayBeRandom: lowestRandom <= port && port <= highestRandom,
			start:       start(fields[3]),
			unit:        fields[4],
			program:     fields[5],
		})
	}
	return all, nil
}

// What follows recognises the systems that tidal can roll among the listeners of a machine.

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
