package recipe

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"time"

	"tidal/node/kit/duration"
	"tidal/roll/internal/jq"
	"tidal/roll/internal/system"
	"tidal/roll/plans"
	"tidal/roll/profile/systems"
)

// Settings holds the keys that describe a generic cluster in the operator's file. A command is
// either a list of arguments or a string for the shell. A probe is a URL, a command, or a TOML
// table. Such a table has the key "url" or "command", and optionally "jq" and "find".
type Settings struct {
	Kind string `toml:"kind"`
	// Nodes maps each node's id to its keys, which are the placeholders of its commands.
	Nodes map[string]map[string]any `toml:"nodes"`
	// Quorum is the number of nodes that must be ready. 0 means more than half of them.
	Quorum      int             `toml:"quorum"`
	Journal     string          `toml:"journal"`     // a file, or tidal:CLUSTER/TABLE
	Ready       any             `toml:"ready"`       // a probe that succeeds if the node may get traffic
	Incarnation any             `toml:"incarnation"` // a probe whose result changes with each restart
	Version     any             `toml:"version"`     // a probe that finds the version
	Leader      any             `toml:"leader"`      // a probe that succeeds on the node that leads
	Drain       any             `toml:"drain"`       // a command
	Drained     any             `toml:"drained"`     // a probe that succeeds once the node is empty
	Undrain     any             `toml:"undrain"`     // a command
	Restart     any             `toml:"restart"`     // a command
	Limit       string          `toml:"limit"`       // the timeout of a command
	ProbeLimit  string          `toml:"probe_limit"` // the timeout of a probe
	Canary      *CanarySettings `toml:"canary"`

	// The keys below are left out of the settings' hash while they are unset, so that plans saved
	// by earlier releases still match.

	Values     map[string]any `json:",omitempty" toml:"values"`      // placeholders for all nodes and the canary
	Secrets    []string       `json:",omitempty" toml:"secrets"`     // names of environment variables
	Group      any            `json:",omitempty" toml:"group"`       // a probe that finds the node's group
	Safe       any            `json:",omitempty" toml:"safe"`        // a probe that succeeds if the node may stop now
	DrainStops bool           `json:",omitempty" toml:"drain_stops"` // the drain ends the process
	Lag        any            `json:",omitempty" toml:"lag"`         // a probe that finds the node's lag; it also names the unit
	TLS        *TLSSettings   `json:",omitempty" toml:"tls"`
	// Outdated is a probe that succeeds if the node needs a restart, and finds the reason.
	Outdated any `json:",omitempty" toml:"outdated"`
	// Profile names a built-in profile, which supplies the probes, the drain and the canary that the
	// settings leave out.
	Profile string `json:",omitempty" toml:"profile"`
}

// Keys returns the names of the TOML keys that are set, in the order of the fields. It leaves out
// "kind".
func (s *Settings) Keys() []string {
	var out []string
	v := reflect.ValueOf(s).Elem()
	for field, value := range v.Fields() {
		if key := field.Tag.Get("toml"); key != "kind" && !value.IsZero() {
			out = append(out, key)
		}
	}
	return out
}

// CanarySettings are the keys of a canary.
type CanarySettings struct {
	Command any    `toml:"command"` // {attempt} is the number of the attempt
	Every   string `toml:"every"`
	Limit   string `toml:"limit"` // the timeout of one attempt
	// Around is the time for which the canary runs before the first node is rolled, and after the
	// last.
	Around string `toml:"around"`
}

// These defaults apply to the durations that the settings leave out.
const (
	defaultLimit       = 2 * time.Minute
	defaultProbeLimit  = 5 * time.Second
	defaultEvery       = 250 * time.Millisecond
	defaultCanaryLimit = 2 * time.Second
	defaultAround      = 3 * time.Second
)

// Config is the validated configuration of a generic cluster.
type Config struct {
	Name    string
	Journal string // empty if the caller's default applies

	profileName string
	profile     *system.Profile // nil if the recipe has none

	id                                           string
	members                                      []member // sorted by id
	quorum                                       int
	ready, incarnation, version, leader, drained Probe
	lagUnit                                      string
	group, safe, lag, outdated                   Probe
	drain, undrain, restart                      Template
	certificates                                 []Certificate
	signLimit                                    time.Duration
	drainStops                                   bool
	// handsOver is set if the profile moves the leadership away from a node before that node stops.
	handsOver bool
	// quorumIsMajority is set if neither the recipe nor its profile names a quorum.
	quorumIsMajority bool
	// values holds those of the cluster's placeholders that do not depend on a node.
	values map[string]string
	// rawValues holds all of them, with their own placeholders unfilled.
	rawValues map[string]string
	// route is the address that the applications use. Its host is empty if the recipe names none.
	route   systems.Address
	poolers []systems.Address

	secrets           secrets
	limit, probeLimit time.Duration

	canary                           Template
	every, canaryLimit, canaryAround time.Duration
}

// problems collects validation errors.
type problems struct{ all []error }

func (p *problems) add(key string, err error) {
	switch invalid, isExpression := errors.AsType[*jq.SyntaxError](err); {
	case err == nil:
	case isExpression:
		p.all = append(p.all, &ExpressionError{Key: key + ".jq", LinesBefore: invalid.LinesBefore, cause: err})
	case key == "": // the error names its key
		p.all = append(p.all, err)
	default:
		p.all = append(p.all, fmt.Errorf("%s %w", key, err))
	}
}

// Read validates the settings of the cluster with the given name, and returns them as a Config. The
// error lists every problem.
func Read(name string, s *Settings) (*Config, error) {
	var p problems
	c := &Config{
		Name:       name,
		Journal:    s.Journal,
		id:         fingerprint(s),
		drainStops: s.DrainStops,
		secrets:    s.Secrets,
	}

	// The defaults and the nodes are read first, because the probes and commands below are checked with each node's
	// values.
	s = p.withProfileDefaults(c, s)
	p.members(c, s)
	p.profileValues(c)
	p.route(c, s)
	c.quorum = cmp.Or(s.Quorum, len(c.members)/2+1)
	if c.quorum < 1 || c.quorum > len(c.members) {
		p.add("quorum", fmt.Errorf("is %d, and there are %d nodes", c.quorum, len(c.members)))
	}

	p.add("secrets", c.secrets.checkNames())
	p.probes(c, s)
	p.lag(c, s.Lag)
	p.served(c, s.TLS)
	p.certificates(c, s)
	p.commands(c, s)
	p.duration("limit", s.Limit, defaultLimit, &c.limit)
	p.duration("probe_limit", s.ProbeLimit, defaultProbeLimit, &c.probeLimit)
	p.canary(c, s.Canary)

	c.addBuiltInParts()
	return c, errors.Join(p.all...)
}

func (p *problems) probes(c *Config, s *Settings) {
	for _, x := range []struct {
		key  string
		from any
		to   *Probe
		must bool
		// peer holds sample values for placeholders such as {peer.host}. It is nil for the probes
		// that View runs. Those cannot refer to a peer, because a peer is selected from their
		// results.
		peer map[string]string
	}{
		{"ready", s.Ready, &c.ready, true, nil},
		{"incarnation", s.Incarnation, &c.incarnation, true, nil},
		{"version", s.Version, &c.version, false, nil},
		{"leader", s.Leader, &c.leader, false, nil},
		{"group", s.Group, &c.group, false, nil},
		{"outdated", s.Outdated, &c.outdated, false, nil},
		{"drained", s.Drained, &c.drained, false, c.anyPeer()},
		{"safe", s.Safe, &c.safe, false, c.anyPeer()},
	} {
		*x.to = p.probe(x.key, c, x.from, x.peer)
		if x.must && x.from == nil && c.profileName == "" {
			p.add(x.key, errors.New("is missing: a roll needs this probe"))
		}
	}
}

// probe parses and validates setting, the probe that is configured under key. peer holds sample
// values for placeholders such as {peer.host}, and is nil if the probe must not use them.
func (p *problems) probe(key string, c *Config, setting any, peer map[string]string) Probe {
	probe, err := probeOf(setting, withPeer(c.anyPeer(), peer))
	p.add(key, err)
	if err == nil && probe.empty() && setting != nil {
		p.add(key, errors.New("is empty: it needs a url or a command"))
	}
	p.checkForEachNode(key, c, peer, func(vars map[string]string) error { return probe.check(vars, c.secrets) })
	return probe
}

func (p *problems) commands(c *Config, s *Settings) {
	c.drain = p.command("drain", c, s.Drain)
	c.undrain = p.command("undrain", c, s.Undrain)
	c.restart = p.command("restart", c, s.Restart)
	if s.Restart == nil {
		p.add("restart", errors.New("is missing: a roll needs this command"))
	}
	if s.DrainStops && s.Drain == nil {
		p.add("drain_stops", errors.New("is set, and there is no drain"))
	}
}

// fingerprint hashes the settings.
func fingerprint(s *Settings) string {
	b, err := json.Marshal(s)
	if err != nil {
		b = fmt.Append(nil, *s) // not expected for values from TOML
	}
	h := sha256.Sum256(b)
	return hex.EncodeToString(h[:])[:16]
}

// checkForEachNode calls check once for each node, with the values of the node's placeholders and
// those of peer. It records the first error under key.
func (p *problems) checkForEachNode(key string, c *Config, peer map[string]string, check func(map[string]string) error) {
	for i := range c.members {
		if err := check(withPeer(c.members[i].vars, peer)); err != nil {
			p.add(key, fmt.Errorf("%w, for node %s", err, c.members[i].id))
			return
		}
	}
}

func (p *problems) duration(key, text string, byDefault time.Duration, to *time.Duration) {
	*to = byDefault
	if text == "" {
		return
	}
	d, err := duration.Parse(text)
	if err != nil || d <= 0 {
		p.add(key, fmt.Errorf("is %q: want a duration above 0; %s", text, duration.Units))
		return
	}
	*to = d
}

func (p *problems) canary(c *Config, s *CanarySettings) {
	if s == nil {
		return
	}
	var err error
	c.canary, err = templateOf(s.Command)
	if err == nil && c.canary.empty() && c.profileName == "" {
		err = errors.New("is missing")
	}
	p.add("canary.command", err)
	p.add("canary.command", c.secrets.checkIsNoArgument(c.canary))
	p.add("canary.command", c.canary.check(c.attempt("0")))
	p.duration("canary.every", s.Every, defaultEvery, &c.every)
	p.duration("canary.limit", s.Limit, defaultCanaryLimit, &c.canaryLimit)
	p.duration("canary.around", s.Around, defaultAround, &c.canaryAround)
}

// HasVersion reports whether a version probe is configured.
func (c *Config) HasVersion() bool { return !c.version.empty() }

// SharesMachines reports whether a roll may reboot a machine that has several nodes of the cluster.
func (c *Config) SharesMachines() bool { return c.profile != nil && c.profile.SharesMachines }

// Describe adds the canary, and the commands and probes of each node, to a plan.
func (c *Config) Describe(p *plans.Plan) {
	p.Canary = c.canaryCommand()
	if p.Options.Switchover != nil {
		p.Notes = c.switchoverNotes(p)
		return
	}

	p.Notes = c.profileNotes(p)
	restart := c.restart
	if p.Options.Preset != "" {
		restart = shellTemplate(p.Options.Command)
	}

	for _, id := range p.Rolled() {
		i := slices.IndexFunc(c.members, func(m member) bool { return m.id == id })
		if i < 0 {
			continue
		}
		vars := c.members[i].vars
		add := func(what, command string) {
			p.Commands = append(p.Commands, plans.PlannedCommand{Node: id, What: what, Command: command})
		}
		for _, x := range []struct {
			what string
			t    Template
		}{{"drain", c.drain}, {"restart", restart}, {"undrain", c.undrain}} {
			for _, v := range x.t.variables {
				add(x.what+" $"+v.name, v.probe.verbatim(vars))
			}
			if !x.t.empty() {
				add(x.what, x.t.verbatim(vars))
			}
		}
		for _, x := range []struct {
			what string
			p    Probe
		}{
			{"safe", c.safe},
			{"drained", c.drained},
			{"incarnation", c.incarnation},
			{"ready", c.ready},
			{"leader", c.leader},
			{"version", c.version},
			{"group", c.group},
			{"outdated", c.outdated},
		} {
			if !x.p.empty() && !x.p.builtIn {
				add(x.what, x.p.verbatim(vars))
			}
		}
	}
}

// canaryCommand returns the canary's command, or "". For a built-in canary it returns a description.
func (c *Config) canaryCommand() string {
	if c.canary.empty() {
		return ""
	}
	if c.canary.builtIn {
		return "built in: " + c.builtInCanaryText()
	}
	return c.canary.verbatim(c.attempt("{attempt}"))
}

// noLag is the answer of the probe "lag" for a node that has none.
const noLag = "-"

// lag parses the probe "lag". It is a table like that of any other probe, with the additional key
// "unit".
func (p *problems) lag(c *Config, setting any) {
	if setting == nil {
		return
	}
	table, _ := setting.(map[string]any)
	c.lagUnit, _ = table["unit"].(string)
	if !regexp.MustCompile(`^\pL{1,16}$`).MatchString(c.lagUnit) {
		p.add("lag", errors.New(`needs a unit of one word, as in lag = { url = "…", jq = ".lag", unit = "bytes" }`))
		return
	}
	table = maps.Clone(table)
	delete(table, "unit")
	c.lag = p.probe("lag", c, table, nil)
}

// parseLag reads the answer of a recipe's probe "lag". The result is NaN if the node has no lag.
func parseLag(text string) (float64, error) {
	if text == noLag {
		return math.NaN(), nil
	}

	lag, err := strconv.ParseFloat(text, 64)
	isFinite := !math.IsNaN(lag) && !math.IsInf(lag, 0)
	if err != nil || !isFinite || lag < 0 {
		return 0, fmt.Errorf("its answer %.40q is not a number of 0 or more", text)
	}
	// A larger number would be so long that it pushed the other columns off the screen.
	if lag > math.MaxUint64 {
		return 0, fmt.Errorf("its answer %.40q is too large for a lag", text)
	}
	return math.Abs(lag), nil // This turns -0, which rounding can produce, into 0.
}
