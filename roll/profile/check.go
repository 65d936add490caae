package profile

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"tidal/node/api"
	"tidal/node/kit/duration"
	"tidal/roll/remote"
)

// check validates c, and returns the first problem. A value that is inserted into a command without
// quotes must have no characters that are special to a shell. Paths are exempt, because commands
// get them through the environment.
func (c Cluster) check(d defaults) error {
	if api.CheckNode(c.Name) != nil {
		return fmt.Errorf("the cluster's name is %q: want lower-case letters, digits and dashes", c.Name)
	}
	if !utf8.ValidString(c.CA + " " + c.Cert + " " + c.Key + " " + c.Command + " " + c.KubeContext) {
		return errors.New("a path or the command is not UTF-8, which the file must be")
	}
	if (c.Cert == "") != (c.Key == "") || (c.Cert != "" && c.CA == "") {
		return errors.New("a client certificate needs --ca, --cert and --key")
	}
	return cmp.Or(c.checkNodes(d), c.checkValues(d, c.Values), c.checkUsesTLS(), c.checkRestart())
}

func (c Cluster) checkNodes(d defaults) error {
	for i, n := range c.Nodes {
		if err := api.CheckNode(n.ID); err != nil {
			return err
		}
		isName := regexp.MustCompile(`^\w[\w.-]{0,252}$`).MatchString(n.Host)
		if !isName && net.ParseIP(n.Host) == nil {
			return fmt.Errorf("the host of node %s is %q: want a host name or an IP address without a scheme, as in db-a or 192.0.2.1:2379", n.ID, n.Host)
		}
		if n.Port != "" && !validPort(n.Port) {
			return fmt.Errorf("the port of node %s is %q: want 1 to 65535", n.ID, n.Port)
		}
		if err := cmp.Or(c.checkValues(d, n.Values), c.checkApart(i)); err != nil {
			return err
		}
	}
	return nil
}

// checkApart checks that node i does not clash with an earlier node of c.Nodes. It needs its own id, and on a shared
// host also its own ports, or two nodes' probes would reach the same process. A shared unit only prevents a roll.
func (c Cluster) checkApart(i int) error {
	n := c.Nodes[i]
	for _, other := range c.Nodes[:i] {
		if other.ID == n.ID {
			return fmt.Errorf("node %s is named twice", n.ID)
		}
		if !strings.EqualFold(other.Host, n.Host) {
			continue
		}

		both := fmt.Sprintf("nodes %s and %s are both on %s", other.ID, n.ID, n.Host)
		if cmp.Or(other.Port, c.Values["port"]) == cmp.Or(n.Port, c.Values["port"]) {
			return fmt.Errorf("%s: each needs its own port, as in --node %s=HOST:PORT", both, n.ID)
		}

		for _, key := range slices.Sorted(maps.Keys(c.Values)) {
			isShared := cmp.Or(other.Values[key], c.Values[key]) == cmp.Or(n.Values[key], c.Values[key])
			if isShared && strings.HasSuffix(key, "_port") {
				return fmt.Errorf("%s: each needs its own %s, as in --set %s.%[2]s=PORT", both, key, n.ID)
			}
		}
	}
	return nil
}

func validPort(text string) bool {
	n, err := strconv.ParseUint(text, 10, 16)
	return err == nil && n > 0
}

func (c Cluster) checkValues(d defaults, values map[string]string) error {
	knownKeys := append(ValueKeys(c.Profile), d.fileSettingKeys()...)
	slices.Sort(knownKeys)

	for _, key := range slices.Sorted(maps.Keys(values)) {
		if !slices.Contains(knownKeys, key) {
			return fmt.Errorf("profile %s has no value %q: it has %s", c.Profile, key, strings.Join(knownKeys, ", "))
		}
		if err := checkValue(key, values[key]); err != nil {
			return err
		}
	}
	return nil
}

func checkValue(key, value string) error {
	sslModes := []string{"disable", "allow", "prefer", "require", "verify-ca", "verify-full"}

	switch {
	case strings.HasSuffix(key, "port") && !validPort(value):
		return fmt.Errorf("the value %s is %q: want 1 to 65535", key, value)
	case strings.HasSuffix(key, "scheme") && value != "http" && value != "https":
		return fmt.Errorf("the value %s is %q: want http or https", key, value)
	case key == valueSSLMode && !slices.Contains(sslModes, value):
		return fmt.Errorf("the value %s is %q: want one of %s", key, value, strings.Join(sslModes, ", "))
	case key == valueCatchUpLimit && !isPositiveDuration(value):
		return fmt.Errorf("the value %s is %q: want a duration above 0, such as 3s", key, value)
	}
	return remote.CheckWord("the value "+key, value)
}

func isPositiveDuration(text string) bool {
	length, err := duration.Parse(text)
	return err == nil && length > 0
}

// checkUsesTLS refuses trusted authorities that no connection would use.
func (c Cluster) checkUsesTLS() error {
	if c.CA != "" && len(c.tlsAddresses()) == 0 {
		return errors.New("--ca is for TLS, and the values of --set turn all TLS off: leave out one of them")
	}
	return nil
}

func (c Cluster) checkRestart() error {
	if c.Unit != "" {
		sample := strings.NewReplacer("{node}", "NODE", "{port}", "PORT").Replace(c.Unit)
		return remote.CheckWord("the unit", sample)
	}
	if c.StatefulSet == "" {
		return nil
	}
	if err := remote.CheckWord("the namespace", c.Namespace); err != nil {
		return err
	}
	if c.KubeContext != "" {
		if err := remote.CheckWord("the kubectl context", c.KubeContext); err != nil {
			return err
		}
	}
	// Each node must be named after its pod. If nodes were matched to pods by their order instead,
	// a roll could delete a pod that it has not drained.
	for _, n := range c.Nodes {
		if !regexp.MustCompile(`^` + regexp.QuoteMeta(c.StatefulSet) + `-\d+$`).MatchString(n.ID) {
			return fmt.Errorf("node %s is not a pod of StatefulSet %q: name each node after its pod, as in --node %s-0=HOST", n.ID, c.StatefulSet, c.StatefulSet)
		}
	}
	return nil
}
