package valkey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// This file compares a primary with the replicas that could take over from it. It uses the facts of facts.go.

// fitness says what a replica lacks to be the equal of its primary.
type fitness struct {
	// lacks has the names of the facts.
	lacks []string
	disk  *system.DiskRoom // It is nil unless the machine was asked.
	// lacksFunctions is apart from lacks, because Valkey replicates functions, and so the way on is another.
	lacksFunctions bool
	// unread has the comparisons that the nodes forbid, and failure is set if one has failed for another reason.
	unread  []system.Unchecked
	failure error
	// olderFollower is an *olderFollowerError, or nil.
	olderFollower error
}

// These obstacles continue a sentence that begins with the replica's name.
var (
	errFullDisk       = errors.New("has a full disk")
	errLacksFunctions = errors.New("has fewer functions than the primary")
)

// unequalError is the obstacle of a replica that works, but lacks something.
type unequalError struct{ lacks []string }

// Error implements error. It continues a sentence that begins with the replica's name.
func (e *unequalError) Error() string {
	const mostNamed = 3
	text := "lacks " + strings.Join(e.lacks[:min(len(e.lacks), mostNamed)], ", ")
	if len(e.lacks) > mostNamed {
		text += fmt.Sprintf(" and %d more", len(e.lacks)-mostNamed)
	}
	return text
}

func (f *fitness) obstacle() error {
	switch {
	case f.failure != nil:
		return fmt.Errorf("cannot be compared with it: %w", f.failure)
	case f.disk != nil && f.disk.Shortage != "":
		return fmt.Errorf("%w: %s", errFullDisk, f.disk.Shortage)
	case f.lacksFunctions:
		return errLacksFunctions
	case len(f.lacks) > 0:
		return &unequalError{lacks: f.lacks}
	}
	return f.olderFollower
}

// compareSuccessors sets the fitness of each replica that could replace a stopping primary.
func (c *cluster) compareSuccessors(ctx context.Context, q *system.Question, s *snapshot) {
	if q.IsLastLook {
		return
	}

	var asking sync.WaitGroup
	for _, primary := range s.stoppingPrimaries(q) {
		for _, member := range s.stayingReplicasOf(q, primary.myself()) {
			if replica := s.byID(member.id); replica != nil && replica.isReady() {
				asking.Go(func() { replica.fitness = c.fitnessOf(ctx, q, s, replica, primary) })
			}
		}
	}
	asking.Wait()
}

func (c *cluster) fitnessOf(ctx context.Context, q *system.Question, s *snapshot, replica, primary *node) fitness {
	ofPrimary, ofReplica := c.completeInventory(ctx, primary), c.completeInventory(ctx, replica)

	found := fitness{olderFollower: c.checkNoOlderFollower(ctx, q, s, replica, primary)}
	found.noteUnread("whether the successor has the users of its primary", cmp.Or(ofPrimary.users.Err, ofReplica.users.Err))
	found.noteUnread("whether the successor has the settings of its primary, and room on its disk", cmp.Or(ofPrimary.keptSettings.Err, ofReplica.keptSettings.Err))

	if words := slices.Concat(ofPrimary.unknownWords, ofReplica.unknownWords); len(words) > 0 {
		found.unread = append(found.unread, system.Unchecked{Question: "whether the successor has all rules of its primary's users", Why: errUnknownWords(words)})
	}
	if c.currentVantage() == vantageOutside {
		found.unread = append(found.unread, system.Unchecked{Question: "whether clients can reach the successor", Why: errOutsideNetwork})
	}

	found.lacksFunctions = replica.info.number("number_of_functions") < primary.info.number("number_of_functions")

	// A roll that gives a shard back to its former primary restores what clients had before.
	if !c.hasHandedOver(replica, primary) {
		found.lacks = c.lackedFacts(ctx, ofReplica, ofPrimary)
		if q.LogsIn {
			usePrimary := func() facts.Set { return c.UseAsApplications(ctx, primary.ID) }
			if lacked, isLacked := c.recipe.FirstLackedUse(c.UseAsApplications(ctx, replica.ID), usePrimary); isLacked {
				found.lacks = append(found.lacks, lacked)
			}
		}
	}

	// Even a node without persistence exits if it cannot write nodes.conf, as it must in a failover.
	if former := s.atPreviousLook(replica); former != nil && former.fitness.disk != nil {
		found.disk = former.fitness.disk
	} else if q.LogsIn && ofReplica.keptSettings.Err == nil {
		found.disk = new(c.recipe.AskAboutDisk(ctx, replica.ID, ofReplica.keptSettings.Value["dir"]))
	}
	return found
}

func (f *fitness) noteUnread(question string, err error) {
	if _, isForbidden := errors.AsType[*forbiddenError](err); isForbidden {
		f.unread = append(f.unread, system.Unchecked{Question: question, Why: err})
	} else {
		f.failure = cmp.Or(f.failure, err)
	}
}

// lackedFacts names what a primary has for its clients, and its replica has not.
func (c *cluster) lackedFacts(ctx context.Context, replica, primary *inventory) []string {
	had := replica.witness().Set
	commandsIn := c.categoriesOf(ctx, replica.Node)

	var lacks []string
	for _, wanted := range primary.witness().Facts {
		// checkCanTakeOver judges the room under maxmemory by the keys that the replica holds.
		isOwnToEachNode := wanted.Kind == kindID || wanted.Kind == kindLinks || wanted.Name == factUnixSocket
		isAboutMemory := wanted.Name == factMemoryLimit || wanted.Name == factNoMemoryLimit
		if isOwnToEachNode || isAboutMemory || had.WhyUnread(wanted.Kind) != "" || c.recipe.AcceptsLoss(wanted) {
			continue
		}

		hasFact := slices.ContainsFunc(had.Facts, func(fact facts.Fact) bool {
			return fact.Name == wanted.Name && fact.Level >= wanted.Level && fact.Secret == wanted.Secret
		})
		missing := facts.Missing{Fact: wanted}
		isCoveredByUsers := wanted.Name == factRequirepass && replica.users.Err == nil && primary.users.Err == nil
		if !hasFact && !isCoveredByUsers && !replica.hasKeptPasswords(missing) && !replica.hasKeptRights(missing, commandsIn) {
			lacks = append(lacks, wanted.Name)
		}
	}
	return lacks
}

// hintAboutSuccessor returns the way on if a replica cannot take over because of obstacle.
func hintAboutSuccessor(replica *node, obstacle error) string {
	if older, isAboutVersions := errors.AsType[*olderFollowerError](obstacle); isAboutVersions {
		return older.hint()
	}
	if _, isWrongAddress := errors.AsType[*wrongAddressError](obstacle); isWrongAddress {
		return wrongAddressHint
	}
	if errors.Is(obstacle, errFullDisk) {
		return "make room on the disk of " + replica.ID
	}
	if errors.Is(obstacle, errLacksFunctions) {
		return rebuildHint(replica)
	}
	if _, isUnequal := errors.AsType[*unequalError](obstacle); isUnequal {
		return fmt.Sprintf("Valkey replicates neither users nor settings, so give that to %s, also in its files. If the difference is intended, "+
			"fail over yourself with `valkey-cli -h %s -p %s cluster failover`, and roll again", replica.ID, replica.Values["host"], replica.Values["port"])
	}
	return "wait until a replica has caught up, or mend it or list it first; with --skip for each replica, " +
		"--allow-unavailable restarts the primary in place"
}

// What follows keeps an older Valkey from becoming the replica of a newer one. It may be unable to load the newer one's
// snapshot, and would then stay without data after its next full synchronisation.

// serverPrograms matches the programs of Valkey and of Redis. Debian installs the server as valkey-check-rdb.
const serverPrograms = "valkey-* redis-*"

// olderFollowerError is the obstacle of a replica that is newer than a node which would follow it.
type olderFollowerError struct{ successor, follower *node }

// Error implements error. It continues a sentence that begins with the replica's name.
func (e *olderFollowerError) Error() string {
	return fmt.Sprintf("runs %s, and would have %s as its replica, which runs %s and may be unable to copy it",
		e.successor.version(), e.follower.ID, e.follower.version())
}

func (e *olderFollowerError) hint() string {
	return fmt.Sprintf("upgrade the replicas first, and the primary last. If the restart of %s upgrades it, say so with --upgrade-to %s",
		e.follower.ID, e.successor.version())
}

func (n *node) version() string { return cmp.Or(n.info["valkey_version"], n.info["redis_version"]) }

// isOlderSeries is false if either version is unknown. The format of snapshots never changes within a series.
func isOlderSeries(text, than string) bool {
	own, isValid := system.ParseVersion(text)
	other, isOtherValid := system.ParseVersion(than)
	return isValid && isOtherValid && own.CompareSeries(other) < 0
}

// checkNoOlderFollower returns an *olderFollowerError if a node of the shard would stay older than the successor.
func (c *cluster) checkNoOlderFollower(ctx context.Context, q *system.Question, s *snapshot, successor, primary *node) error {
	for _, member := range s.replicasOf(primary.myself()) {
		replica := s.byID(member.id)
		if replica != nil && !q.Stops(replica.ID) && isOlderSeries(replica.version(), successor.version()) {
			return &olderFollowerError{successor: successor, follower: replica}
		}
	}

	if isOlderSeries(primary.version(), successor.version()) && !c.stopUpgrades(ctx, q, successor, primary) {
		return &olderFollowerError{successor: successor, follower: primary}
	}
	return nil
}

// stopUpgrades reports whether the primary will return with the successor's version. That is the usual end of an upgrade.
func (c *cluster) stopUpgrades(ctx context.Context, q *system.Question, successor, primary *node) bool {
	if q.IsSwitchover() {
		return false
	}

	// The checks of the roll have settled that, unless the shard only goes back to its former primary, and nothing stops.
	if q.IsHandover {
		return !c.hasHandedOver(successor, primary)
	}

	coming, _ := c.recipe.ComingVersions(ctx, q, primary.ID, serverPrograms) // Without an answer, the plan is the evidence.
	if len(coming) > 0 {
		return slices.ContainsFunc(coming, func(version system.Version) bool { return !isOlderSeries(version.String(), successor.version()) })
	}

	// The same command that has upgraded the successor will upgrade the primary.
	return isOlderSeries(q.VersionsInPlan[successor.ID], successor.version())
}
