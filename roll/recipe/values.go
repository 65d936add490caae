package recipe

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"

	"tidal/node/api"
	"tidal/roll/remote"
)

// These limits apply to Settings.Values. One value may include others through placeholders, so they
// could otherwise grow very large.
const (
	maxValues    = 100
	maxValueSize = 16 << 10 // bytes, with its placeholders filled
)

var errName = errors.New("is not a valid placeholder name: want lower-case letters, digits and _, other than node")

// member is a node of the configuration.
type member struct {
	id     string
	zone   string
	group  string
	vars   map[string]string // the node's own keys, and the cluster's values
	served []*url.URL        // the addresses at which it serves certificates
}

// texts validates a TOML table of placeholders, and returns their values as strings. The parameter
// at is the table's key, which is used in errors.
func (p *problems) texts(at string, table map[string]any) map[string]string {
	out := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(table)) {
		if !validName(key) {
			p.add(at+"."+key, errName)
		}
		switch v := table[key].(type) {
		case string:
			out[key] = v
		case int64:
			out[key] = strconv.FormatInt(v, 10)
		case bool:
			out[key] = strconv.FormatBool(v)
		default:
			p.add(at+"."+key, fmt.Errorf("is %v: want a string or a number", v))
		}
	}
	return out
}

// members reads the nodes and the cluster's values.
func (p *problems) members(c *Config, s *Settings) {
	if len(s.Nodes) == 0 {
		p.add("nodes", errors.New("are missing: list them as [clusters."+c.Name+".nodes.ID]"))
	}

	values := p.texts("values", s.Values)
	if len(values) > maxValues {
		p.add("values", fmt.Errorf("has %d keys: the limit is %d", len(values), maxValues))
		values = nil
	}
	c.rawValues = values
	c.values = map[string]string{}
	// c.values is for the canary, which gets only the values that do not depend on a node. The
	// values that do depend on one cannot be resolved here, so ignore the error.
	_ = resolve(c.values, values)

	var unresolved error
	for _, id := range slices.Sorted(maps.Keys(s.Nodes)) {
		p.add("nodes."+id, api.CheckNode(id))
		vars := p.texts("nodes."+id, s.Nodes[id])
		for _, key := range slices.Sorted(maps.Keys(vars)) {
			p.add("", remote.CheckWord("nodes."+id+"."+key, vars[key]))
		}
		m := member{id: id, zone: vars["zone"], group: vars["group"], vars: vars}
		if m.group != "" && s.Group != nil {
			p.add("nodes."+id+".group", errors.New("and the probe group exclude each other"))
		}
		vars["node"] = id
		if err := resolve(vars, values); err != nil && unresolved == nil {
			unresolved = fmt.Errorf("%w, for node %s", err, id)
		}
		c.members = append(c.members, m)
	}
	p.add("", unresolved)
}

// resolve adds the cluster's values to vars, and fills in the placeholders that they contain. A key
// that vars has already is kept. It fails if a value refers to an unknown value or to itself, or
// becomes too long.
func resolve(vars, values map[string]string) error {
	rest := slices.DeleteFunc(slices.Sorted(maps.Keys(values)), func(key string) bool { _, own := vars[key]; return own })
	for len(rest) > 0 {
		at := slices.IndexFunc(rest, func(key string) bool { return checkText(values[key], vars) == nil })
		if at < 0 {
			return fmt.Errorf("values.%s %w", rest[0], checkText(values[rest[0]], vars))
		}
		key := rest[at]
		if len(values[key]) > maxValueSize || len(fill(values[key], vars)) > maxValueSize {
			return fmt.Errorf("values.%s is longer than %d bytes", key, maxValueSize)
		}
		vars[key] = fill(values[key], vars)
		rest = slices.Delete(rest, at, at+1)
	}
	return nil
}

// withPeer returns a copy of vars, with each value of peer added under the name peer.KEY.
func withPeer(vars, peer map[string]string) map[string]string {
	out := map[string]string{}
	maps.Copy(out, vars)
	for key, value := range peer {
		out[peerPrefix+key] = value
	}
	return out
}

// anyPeer returns stand-in values for validating the placeholders of a peer. It has the keys that
// all nodes have in common, with the first node's values.
func (c *Config) anyPeer() map[string]string {
	if len(c.members) == 0 {
		return nil
	}
	out := maps.Clone(c.members[0].vars)
	for _, m := range c.members {
		maps.DeleteFunc(out, func(key, _ string) bool { _, has := m.vars[key]; return !has })
	}
	return out
}

// attempt returns the values of the placeholders for the canary's attempt number n.
func (c *Config) attempt(n string) map[string]string {
	out := map[string]string{}
	maps.Copy(out, c.values)
	out["attempt"] = n
	return out
}

// secrets holds the names of environment variables whose values must not appear in the plan, in the
// journal or on the terminal. Commands inherit these variables. A URL can refer to one as ${NAME}.
type secrets []string

func (s secrets) checkNames() error {
	for _, name := range s {
		if !isVariableName(name) {
			// The entry is not printed: it may be the secret itself.
			return errors.New("has an entry that is not the name of an environment variable")
		}
	}
	return nil
}

// CheckSecrets fails if the environment lacks a secret of the cluster.
func (c *Config) CheckSecrets() error {
	for _, name := range c.secrets {
		if os.Getenv(name) == "" {
			return fmt.Errorf("cluster %s needs the secret %s, and that environment variable is not set", c.Name, name)
		}
	}
	return nil
}

// replace replaces each ${NAME} with the result of value.
func (s secrets) replace(text string, value func(name string) string) string {
	var pairs []string
	for _, name := range s {
		pairs = append(pairs, "${"+name+"}", value(name))
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// checkIsNoArgument refuses a list of arguments that refers to a secret, because other users of this machine can read the
// arguments of a process.
func (s secrets) checkIsNoArgument(t Template) error {
	if t.shell {
		return nil
	}

	for _, name := range s {
		if strings.Contains(strings.Join(t.words, " "), "${"+name+"}") {
			return fmt.Errorf("has the secret %s as an argument, which other users could read: let the program read that variable", name)
		}
	}
	return nil
}

func (s secrets) inURL(text string) string {
	return s.replace(text, func(name string) string { return remote.EscapeForURL(os.Getenv(name)) })
}

func (s secrets) hide(text string) string { return remote.Secrets(s).Hide(text) }
