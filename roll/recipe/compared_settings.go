package recipe

import (
	"context"
	"errors"
	"maps"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/machine"
	"tidal/roll/internal/system"
)

// This file reads the settings that a roll compares: those that the system shows, and those of the node's process.

// settingsOf implements roll.Capabilities.Settings.
func (c *Cluster) settingsOf(ctx context.Context, node string) []facts.Page {
	inspected, isInspectable := c.builtIn().(system.Inspectable)
	m, err := c.Config.member(node)
	if !isInspectable || err != nil {
		return nil
	}

	pages := inspected.Settings(ctx, node)
	pages = append(pages, c.settingsOfProcess(ctx, node, pages[0].Version))

	ownAddresses := c.addressesOf(ctx, m.vars["host"])
	for i := range pages {
		page := &pages[i]
		if page.Err != nil {
			page.Err = errors.New(c.routeFailureText(page.Err))
		}
		for j := range page.Settings {
			page.Settings[j].Value = withoutAddresses(page.Settings[j].Value, ownAddresses)
		}
	}
	return pages
}

// NamesOfSettings returns all names by which the operator can accept the change of a setting that a node has now.
func (c *Cluster) NamesOfSettings(ctx context.Context, node string) []string {
	if c.Config.profile == nil {
		return nil
	}

	var names []string
	for _, page := range c.settingsOf(ctx, node) {
		for _, setting := range page.Settings {
			names = append(append(names, setting.Name), setting.Aliases...)
		}
	}
	return names
}

// addressesOf returns a host and its present addresses.
func (c *Cluster) addressesOf(ctx context.Context, host string) []string {
	ctx, cancel := context.WithTimeout(ctx, c.Config.probeLimit)
	defer cancel()

	addresses, _ := net.DefaultResolver.LookupHost(ctx, host) // The name alone is still of use.
	return append(addresses, host)
}

// withoutAddresses replaces a node's own addresses in the value of a setting. A pod gets another address at each start, and
// passes that to its program. This also makes the settings of two nodes comparable.
func withoutAddresses(value string, addresses []string) string {
	for _, address := range addresses {
		if address != "" && strings.Contains(value, address) {
			value = regexp.MustCompile(`\b`+regexp.QuoteMeta(address)+`\b`).ReplaceAllLiteralString(value, "{host}")
		}
	}
	return value
}

// variablesOfOneStart matches what systemd.exec(5) lists as set by the service manager, since a newer systemd sets more of
// that, and what a shell, sudo or ssh adds.
const variablesOfOneStart = `^(_|HOME|INVOCATION_ID|JOURNAL_STREAM|LOGNAME|MAINPID|NOTIFY_SOCKET|OLDPWD|PATH|PWD|SHELL|SHLVL|TERM|USER|` +
	`(LISTEN_(FD|PID)|MANAGERPID|SSH_|SUDO_|SYSTEMD_|TIDAL_|WATCHDOG_|XDG_)\w*|\w+_PRESSURE_(WATCH|WRITE))$`

func (c *Cluster) processOf(ctx context.Context, node string) (machine.Process, error) {
	login := c.loginOf(node)
	unit, err := login.Unit()
	if err != nil {
		return machine.Process{}, err
	}

	read, err := login.ReadInputs(ctx, machine.InputRequest{Unit: unit})
	return read.Process, err
}

// settingsOfProcess asks the node's machine, because no system tells its environment.
func (c *Cluster) settingsOfProcess(ctx context.Context, node, version string) facts.Page {
	process, err := c.processOf(ctx, node)
	page := facts.Page{Kind: "arguments, variables and ports of its process", Version: version, Err: err}
	page.Settings = system.FlagsOf(process.Arguments)

	// A program may read a flag from a variable too, as etcd reads quota-backend-bytes from ETCD_QUOTA_BACKEND_BYTES.
	prefix := strings.ToUpper(c.Config.profileName) + "_"
	isName := regexp.MustCompile(`^[A-Za-z_]\w{0,99}$`)
	isOfOneStart := regexp.MustCompile(variablesOfOneStart)
	for _, name := range slices.Sorted(maps.Keys(process.Variables)) {
		value := process.Variables[name]

		// A restart command on this very machine passes tidal's own environment on. The flags in a variable such as
		// DAEMON_ARGS are compared as arguments.
		isElsewhere := value == c.getenv(name) || strings.HasPrefix(value, "--")
		if isName.MatchString(name) && !isOfOneStart.MatchString(name) && !isElsewhere {
			page.Add(name, value, facts.OriginUnit, strings.ReplaceAll(strings.TrimPrefix(name, prefix), "_", "-"))
		}
	}

	for _, port := range slices.Sorted(maps.Keys(process.Addresses)) {
		page.Add("ports."+strconv.Itoa(port), strings.Join(process.Addresses[port], " "), facts.OriginOperator, c.Config.profile.PortSettings...)
	}
	return page
}
