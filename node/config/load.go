package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Sources are the inputs of Load.
type Sources struct {
	File   string                           // path of tidal.toml, "" for none
	Env    func(name string) (string, bool) // nil for none
	Flag   func(name string) (string, bool) // by Key.Flag, nil for none
	Single bool                             // configure a single-node cluster
}

// Effective is a configuration with the origin of each value.
type Effective struct {
	Config Config
	Origin map[string]string // Key.Name to the source, as "flag --node-id"
}

// fromEnvironment is the origin prefix of values from environment variables.
const fromEnvironment = "environment "

// Load reads the configuration without validating it. Flags override the environment, which overrides the file. Errors
// name the file and line, or the variable.
func Load(s Sources) (Effective, error) {
	e := Effective{Config: Default(), Origin: map[string]string{}}
	for _, k := range Keys() {
		e.Origin[k.Name] = "default"
	}
	if s.File != "" {
		if err := e.readFile(s.File); err != nil {
			return Effective{}, err
		}
	}
	var problems []error
	for _, k := range Keys() {
		problems = append(problems, e.override(k, s))
	}
	if err := errors.Join(problems...); err != nil {
		return Effective{}, err
	}
	if s.Single {
		if n := len(e.Config.Cluster.Members); n > 1 {
			return Effective{}, fmt.Errorf("--single makes a cluster of one node, and cluster.members lists %d (from %s)", n, e.Origin["cluster.members"])
		}
		e.single()
	}
	e.deriveAdvertise()
	return e, nil
}

// override takes the key's value from the environment or its flag.
func (e *Effective) override(k Key, s Sources) error {
	env := func(name string) (string, bool) {
		if s.Env == nil {
			return "", false
		}
		text, _ := s.Env(name)
		return text, text != "" // empty means unset, as is common in unit files and containers
	}
	for _, from := range []struct {
		lookup       func(string) (string, bool)
		name, origin string
	}{{env, k.Env(), fromEnvironment + k.Env()}, {s.Flag, k.Flag(), "flag --" + k.Flag()}} {
		if from.lookup == nil {
			continue
		}
		text, ok := from.lookup(from.name)
		if !ok {
			continue
		}
		if err := k.set(&e.Config, text); err != nil {
			return fmt.Errorf("%s: %w", from.origin, err)
		}
		if err := k.makeAbsolute(&e.Config, ""); err != nil {
			return fmt.Errorf("%s: %w", from.origin, err)
		}
		e.Origin[k.Name] = from.origin
	}
	return nil
}

// single fills unset keys with the defaults for a single-node cluster.
func (e *Effective) single() {
	const origin = "flag --single"
	c := &e.Config
	if c.Node.ID == "" {
		c.Node.ID = "a"
		e.Origin["node.id"] = origin
	}
	if c.Cluster.Name == "" {
		c.Cluster.Name = "single"
		e.Origin["cluster.name"] = origin
	}
	if e.Origin["disk.ballast"] == "default" { // auto would take too much of a workstation's disk
		c.Disk.Ballast = "16MiB"
		e.Origin["disk.ballast"] = origin
	}
	if len(c.Cluster.Members) == 0 {
		address := c.Node.Advertise
		if address == "" {
			address = c.Scheme() + "://" + c.Node.Listen
		}
		c.Cluster.Members = map[string]string{c.Node.ID: address}
		e.Origin["cluster.members"] = origin
	}
}

// deriveAdvertise defaults Node.Advertise to the node's entry in the member list.
func (e *Effective) deriveAdvertise() {
	c := &e.Config
	if address, ok := c.Cluster.Members[c.Node.ID]; ok && c.Node.Advertise == "" {
		c.Node.Advertise = address
		e.Origin["node.advertise"] = "cluster.members"
	}
}

// makeAbsolute resolves a path against the folder base, or against the current one.
func (k Key) makeAbsolute(c *Config, base string) error {
	if !k.path || *k.text(c) == "" {
		return nil
	}
	p := *k.text(c)
	if p == "~" || strings.HasPrefix(p, "~/") {
		return &KeyError{Key: k.Name, Text: p + " begins with ~, which only a shell replaces", Hint: "write the whole path"}
	}
	variable := strings.HasPrefix(p, "$")
	if !filepath.IsAbs(p) {
		p = filepath.Join(base, p)
	}
	// Earlier releases made a directory of that name, and a node may keep its data there.
	if _, err := os.Stat(p); variable && err != nil {
		return &KeyError{Key: k.Name, Text: *k.text(c) + " begins with a variable, which only a shell replaces", Hint: "write the whole path"}
	}
	abs, err := filepath.Abs(p)
	if err != nil {
		return err
	}
	*k.text(c) = abs
	return nil
}
