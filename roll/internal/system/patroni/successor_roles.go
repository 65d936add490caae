package patroni

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"tidal/roll/internal/system"
)

// This file judges a replica by what Patroni 5 will give it at its promotion, where that differs from what it has now.

// isSettledAtPromotion reports whether the promotion changes one of some parameters of a replica, so that their present
// values say nothing. It notes those whose new values tidal cannot tell.
func (s *snapshot) isSettledAtPromotion(result *comparison, replica *node, names ...string) bool {
	config := &s.config.Value.PostgreSQL
	present, coming := replica.configRole(), replica.configRoleAs(s.leader())

	for _, name := range names {
		// A promotion is no restart, and ALTER SYSTEM overrides Patroni.
		staysAsItIs := name == "archive_mode" || slices.Contains(replica.equipment.basics.Value.AlteredSettings, name)
		if staysAsItIs || !config.differsByRole(name, present, coming) {
			continue
		}

		if _, isWritten := config.writtenFor(coming)[name]; !isWritten {
			result.addUnchecked(system.Unchecked{
				Question: "which " + name + " the successor has after its promotion",
				Why:      fmt.Errorf("its patroni.yml may set it, because parameters_%s does not", coming),
			})
		}
		return true
	}
	return false
}

// hostRulesAfterPromotion returns the rules of pg_hba.conf by which a replica is judged. If tidal cannot tell them, it
// notes that, and returns false unless the present rules may remain.
func (s *snapshot) hostRulesAfterPromotion(result *comparison, replica *node) (_ []numberedHostRule, areComparable bool) {
	const question = "whether the successor has the leader's rules of pg_hba.conf after its promotion"
	config := &s.config.Value.PostgreSQL
	present, coming := replica.configRole(), replica.configRoleAs(s.leader())

	if !config.hostRulesDifferByRole(present, coming) {
		return replica.equipment.hostRules.Value, true
	}

	lines := config.hostRulesWrittenFor(coming)
	if len(lines) == 0 {
		why := fmt.Errorf("its patroni.yml may have them, because the configuration has no pg_hba_%s", coming)
		result.addUnchecked(system.Unchecked{Question: question, Why: why})

		// Without any list for the new role, Patroni leaves the file as it is.
		return replica.equipment.hostRules.Value, len(config.HostRules.lines()) == 0
	}

	rules, err := parseConfiguredHostRules(lines)
	if err != nil {
		result.addUnchecked(system.Unchecked{Question: question, Why: fmt.Errorf("pg_hba_%s: %w", coming, err)})
	}
	return rules, err == nil
}

// parseConfiguredHostRules turns lines of pg_hba.conf into what orderedHostRulesQuery would select from them.
func parseConfiguredHostRules(lines []string) ([]numberedHostRule, error) {
	var rules []numberedHostRule
	for i, line := range lines {
		line, _, _ = strings.Cut(line, "#")
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}

		place, method, err := readPlaceAndMethod(fields)
		if err != nil {
			return nil, fmt.Errorf("line %d %w", i+1, err) // The line itself may have a password.
		}
		if method == methodReject {
			place = append(place, method)
		}

		for database := range strings.SplitSeq(fields[1], ",") {
			for user := range strings.SplitSeq(fields[2], ",") {
				words := slices.Concat([]string{fields[0], database, user}, place)
				name := `the rule "` + strings.Join(words, " ") + `" of pg_hba.conf`
				rules = append(rules, numberedHostRule{Name: name, Method: method, Line: i + 1})
			}
		}
	}
	return rules, nil
}

var errUnreadableHostRule = errors.New("has a form that tidal cannot read")

// readPlaceAndMethod returns the address and the netmask of a line, as far as it has them, and its method.
func readPlaceAndMethod(fields []string) (place []string, method string, _ error) {
	const firstOfRest = 3
	connections := []string{"local", "host", "hostssl", "hostnossl", "hostgssenc", "hostnogssenc"}
	if len(fields) <= firstOfRest || !slices.Contains(connections, fields[0]) {
		return nil, "", errUnreadableHostRule
	}

	// Quotes, lists with spaces, and lists in other files are left to PostgreSQL.
	for _, list := range fields[1:firstOfRest] {
		if strings.ContainsAny(list, `"@`) || slices.Contains(strings.Split(list, ","), "") {
			return nil, "", errUnreadableHostRule
		}
	}

	rest := fields[firstOfRest:]
	if fields[0] != "local" {
		place, rest = cutPlace(rest)
	}
	if len(rest) == 0 {
		return nil, "", errUnreadableHostRule
	}

	// PostgreSQL takes ident for peer on a Unix socket.
	if fields[0] == "local" && rest[0] == "ident" {
		return place, "peer", nil
	}
	return place, rest[0], nil
}

// cutPlace takes a network, an address with its netmask, or a name from the beginning of some fields.
func cutPlace(fields []string) (place, rest []string) {
	if network, err := netip.ParsePrefix(fields[0]); err == nil {
		netmask, _ := netip.AddrFromSlice(net.CIDRMask(network.Bits(), network.Addr().BitLen())) // The length fits.
		return []string{network.Addr().String(), netmask.String()}, fields[1:]
	}
	if _, err := netip.ParseAddr(fields[0]); err == nil && len(fields) > 1 {
		return []string{fields[0], fields[1]}, fields[2:]
	}
	return []string{fields[0]}, fields[1:]
}
