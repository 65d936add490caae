package recipe

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/facts"
	"tidal/roll/internal/machine"
	"tidal/roll/internal/system"
	"tidal/roll/profile/systems"
)

// This file gathers the facts that a roll compares: the profile's own, the storage under the node's folders, and what the
// applications can do there.

// mostWitnesses limits the other nodes that are used beside the one that restarts, because each use opens many connections.
const mostWitnesses = 2

// nodeFacts implements facts.Source for a recipe with a profile.
type nodeFacts struct{ cluster *Cluster }

// Facts implements facts.Source. It frees the texts of the recipe's secrets, because they may come from a server.
func (n nodeFacts) Facts(ctx context.Context, node string) facts.Set {
	c := n.cluster
	set := c.builtIn().Facts(ctx, node)

	if inspected, isInspectable := c.builtIn().(system.Inspectable); isInspectable {
		set.Append(c.storageOf(ctx, inspected, node))

		// Unexplained needs to know what has worked on the other nodes too.
		uses := inspected.UseAsApplications(ctx, node)
		if len(uses.Facts) > 0 {
			c.uses.Note(c.witnessesOfUse(ctx, inspected, node))
		}
		set.Append(uses)
	}

	for i, unread := range set.Unread {
		set.Unread[i].Why = c.routeFailureText(errors.New(unread.Why))
	}
	for name, why := range set.Failures {
		set.Failures[name] = c.routeFailureText(errors.New(why))
	}
	return set
}

func (c *Cluster) storageOf(ctx context.Context, inspected system.Inspectable, node string) facts.Set {
	folders, err := inspected.Folders(ctx, node)
	if err != nil {
		var set facts.Set
		set.AddUnread(machine.KindFolders, err)
		return set
	}
	return c.loginOf(node).FolderFacts(ctx, folders)
}

// witnessesOfUse uses some other nodes that run as the applications do.
func (c *Cluster) witnessesOfUse(ctx context.Context, inspected system.Inspectable, node string) []system.Witness {
	var witnesses []system.Witness
	for _, other := range c.Config.members {
		if other.id == node || len(witnesses) == mostWitnesses {
			continue
		}

		// A node that fails has given nothing up on purpose.
		state := c.builtIn().State(ctx, other.id)
		if state.Down == nil && state.NotReady == nil && state.Incarnation.Err == nil {
			incarnation := other.id + " " + state.Incarnation.Value
			witnesses = append(witnesses, system.Witness{Incarnation: incarnation, Set: inspected.UseAsApplications(ctx, other.id)})
		}
	}
	return witnesses
}

// Unexplained implements facts.Source.
func (n nodeFacts) Unexplained(ctx context.Context, node string, missing []facts.Missing) []facts.Missing {
	c := n.cluster

	var ofProfile, ofStorage, ofUse []facts.Missing
	for _, lost := range missing {
		switch {
		case lost.Kind == machine.KindFolders:
			ofStorage = append(ofStorage, lost)
		case lost.Kind == system.KindDatabases && lost.Failure == "" && lost.Now == nil:
		case lost.Kind == system.KindDatabases || lost.Kind == system.KindLogins:
			ofUse = append(ofUse, lost)
		default:
			ofProfile = append(ofProfile, lost)
		}
	}

	if len(ofProfile) > 0 {
		ofProfile = c.builtIn().Unexplained(ctx, node, ofProfile)
	}

	// What also fails on a node that has kept running was taken from the whole cluster, as a password that was changed.
	if inspected, isInspectable := c.builtIn().(system.Inspectable); isInspectable && len(ofUse) > 0 {
		witnesses := c.witnessesOfUse(ctx, inspected, node)
		ofUse = slices.DeleteFunc(ofUse, func(lost facts.Missing) bool {
			if lost.Now != nil {
				return hasShrunkOnAny(witnesses, lost.Fact)
			}
			return c.uses.WasGivenUp(lost.Fact, witnesses)
		})
	}
	return slices.Concat(ofStorage, ofProfile, ofUse)
}

// hasShrunkOnAny reports whether another copy of the same data is below a former level too, as after a TRUNCATE.
func hasShrunkOnAny(witnesses []system.Witness, former facts.Fact) bool {
	return slices.ContainsFunc(witnesses, func(witness system.Witness) bool {
		return slices.ContainsFunc(witness.Facts, func(fact facts.Fact) bool { return fact.Name == former.Name && fact.Level < former.Level })
	})
}

// checkLogins tells whether a roll can try the logins of the applications. It blocks nothing, because a node may admit them
// only from their own machines.
func (c *Cluster) checkLogins(ctx context.Context, rolled []clusterview.Node) []checks.Check {
	if c.Config.profile == nil || len(rolled) == 0 {
		return nil
	}
	inspected, isInspectable := c.builtIn().(system.Inspectable)
	if !isInspectable {
		return nil
	}

	recipe := c.profileRecipe()
	logins := recipe.Logins()
	if len(logins) == 0 {
		detail := fmt.Sprintf("not checked: whether a restarted node admits your applications; name a login with `tidal context add %s --force --set %s=NAME`",
			c.Config.Name, systems.ValueClientUser)
		return []checks.Check{{Name: checks.Applications, Level: checks.Unknown, Detail: detail}}
	}

	uses := make([]facts.Set, len(rolled))
	roll.AskEach(rolled, func(i int, n clusterview.Node) { uses[i] = inspected.UseAsApplications(ctx, n.ID) })
	var onAnyNode facts.Set
	for _, use := range uses {
		onAnyNode.Append(use)
	}

	var admitted []string
	var results []checks.Check
	for _, login := range logins {
		if slices.ContainsFunc(onAnyNode.Facts, func(fact facts.Fact) bool { return fact.Name == login.FactName() }) {
			admitted = append(admitted, login.Name())
			continue
		}

		why := c.routeFailureText(errors.New(onAnyNode.Failures[login.FactName()]))
		results = append(results, checks.Check{
			Name:   checks.Applications,
			Level:  checks.Warn,
			Detail: fmt.Sprintf("no node admits %s from this machine, so the roll cannot try it after a restart: %s", login.FactName(), why),
			Hint:   "correct that login in the recipe, or export its password as " + system.PasswordVariable(login.Name()),
		})
	}

	if len(admitted) > 0 {
		detail := "each restarted node must admit " + strings.Join(admitted, ", ") + " again"
		results = append(results, checks.Check{Name: checks.Applications, Level: checks.OK, Detail: detail})
	}
	return results
}
