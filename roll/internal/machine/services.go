package machine

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"

	"tidal/roll/internal/facts"
)

// This file compares the services that listen on a machine before and after its reboot.

const kindServices = "listening services"

// Facts implements facts.Source. It returns the facts of the machine's file systems and services, and ignores the node's id.
func (m Machine) Facts(ctx context.Context, _ string) facts.Set {
	set := m.serviceFacts(ctx)
	set.Append(m.mountFacts(ctx))
	return set
}

// serviceFacts returns a fact for each port of each service.
//
// The level of a port that may be random is the number of such ports that its owner has. Unexplained needs that.
func (m Machine) serviceFacts(ctx context.Context) facts.Set {
	var set facts.Set
	all, err := m.listeners(ctx)
	if err != nil {
		set.AddUnread(kindServices, err)
		return set
	}

	for _, service := range servicesAmong(all) {
		fact := facts.Fact{Kind: kindServices, Name: service.factName()}
		if service.mayBeRandom {
			fact.Level = countRandomPorts(all, service.owner())
		}
		set.Facts = append(set.Facts, fact)
	}
	return set
}

// Unexplained implements facts.Source. A port is not lost if another process serves it now, or if its owner has picked
// another one at random.
func (m Machine) Unexplained(ctx context.Context, _ string, missing []facts.Missing) []facts.Missing {
	all, err := m.listeners(ctx)
	if err != nil {
		return missing
	}
	return slices.DeleteFunc(slices.Clone(missing), func(fact facts.Missing) bool { return isReplaced(fact.Fact, all) })
}

// ServicesNotStartedAtBoot describes the listening services that are known not to return from a reboot.
func (m Machine) ServicesNotStartedAtBoot(ctx context.Context) ([]string, error) {
	all, err := m.listeners(ctx)
	if err != nil {
		return nil, err
	}

	var described []string
	for _, service := range servicesAmong(all) {
		if service.start == startDisabled || service.start == startStatic {
			described = append(described, fmt.Sprintf("%s (port %d) is not enabled", service.unit, service.port))
		}
		if service.start == startByHand {
			described = append(described, fmt.Sprintf("%s (port %d) was started by hand", service.program, service.port))
		}
	}
	return described, nil
}

// servicesAmong returns one listener for each port of each service. Those that the network reaches come first.
func servicesAmong(all []listener) []listener {
	sorted := slices.SortedFunc(slices.Values(all), func(a, b listener) int {
		return cmp.Or(cmp.Compare(b.reach(), a.reach()), cmp.Compare(a.port, b.port), cmp.Compare(a.owner(), b.owner()))
	})

	var services []listener
	for _, next := range sorted {
		isListed := slices.ContainsFunc(services, func(l listener) bool { return l.port == next.port && l.owner() == next.owner() })
		if next.isService() && !isListed {
			services = append(services, next)
		}
	}
	return services
}

// A listener's reach is a word in the name of its fact. servicesAmong relies on their alphabetical order.
const (
	reachLoopback = "loopback"
	reachNetwork  = "network"
)

func (l listener) reach() string {
	if l.isLoopback {
		return reachLoopback
	}
	return reachNetwork
}

// factName returns a name such as "the network port 6432 of pgbouncer.service". isReplaced reads it again, because a
// resumed roll has only the name.
func (l listener) factName() string {
	return fmt.Sprintf("the %s port %d of %s", l.reach(), l.port, l.owner())
}

// isReplaced reports whether one of the present listeners does the job of a missing one.
func isReplaced(missing facts.Fact, present []listener) bool {
	parts := regexp.MustCompile(`^the (\w+) port (\d+) of (.+)$`).FindStringSubmatch(missing.Name)
	if parts == nil {
		return false
	}
	reach := parts[1]
	port := parts[2]
	owner := parts[3]

	reachesAsFar := func(l listener) bool { return reach == reachLoopback || !l.isLoopback }
	servesThePort := func(l listener) bool { return reachesAsFar(l) && strconv.Itoa(l.port) == port }
	isRandomOfOwner := func(l listener) bool { return reachesAsFar(l) && l.mayBeRandom && l.owner() == owner }

	hasAllRandomPorts := missing.Level > 0 && countRandomPorts(present, owner) >= missing.Level
	hasPickedAnother := hasAllRandomPorts && slices.ContainsFunc(present, isRandomOfOwner)
	return hasPickedAnother || slices.ContainsFunc(present, servesThePort)
}

func countRandomPorts(all []listener, owner string) int64 {
	ports := map[int]bool{}
	for _, l := range all {
		if l.mayBeRandom && l.owner() == owner && l.start != startInLogin {
			ports[l.port] = true
		}
	}
	return int64(len(ports))
}
