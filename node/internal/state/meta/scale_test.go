package meta_test

import (
	"reflect"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// scaleScript runs lines of "COMMAND" or "COMMAND => part of the refusal" on a cluster of level 1:
// the voters a, b, c (raft ids 1 to 3), the learners d and e (4, 5), and table 2 on a, b, c (6 to
// 8). Commands are those of TestStateFollowsScripts, and:
//
//	remove|remove-dead|keep|retire|forget|voters NODE...
//	place|spread NODE...   of table 2, by an operator or for load
//	stale COMMAND          planned before the previous command
//	down NODE
func scaleScript(t *testing.T, script string) {
	t.Helper()
	g := newGroup(t)
	g.form("a", "b", "c")
	lines := []string{"admit d d", "admit e e", "create t a b c"}
	for node := range strings.SplitSeq("abcde", "") {
		lines = append(lines, "grant "+node+".1.00000001 levels=1-2")
	}
	var previous uint64
	for _, line := range append(lines, strings.Split(strings.TrimSpace(script), "\n")...) {
		command, refusal, _ := strings.Cut(strings.TrimSpace(line), " => ")
		command, stale := strings.CutPrefix(command, "stale ")
		before := g.s.View()
		c := parseScale(t, strings.Fields(command))
		c.Layout = before.Layout()
		if stale {
			c.Layout = previous
		}
		previous = before.Layout()
		r := g.apply(c)
		if (refusal == "") != (r.Answer.Code == "") || !strings.Contains(r.Answer.Message, refusal) || (refusal != "" && g.s.View() != before) {
			t.Fatalf("%s: got %s\n%s", line, say(r), show(g.s.View()))
		}
		applied := g.s.View()
		g.reload()
		if v := g.s.View(); !reflect.DeepEqual(v.Members, applied.Members) || !reflect.DeepEqual(v.Tables, applied.Tables) || v.Layout() != applied.Layout() {
			t.Fatalf("%s: the stored records differ from the state", line)
		}
	}
}

func parseScale(t *testing.T, words []string) wire.MetaCommand {
	t.Helper()
	kinds := map[string]wire.MetaKind{
		"remove": wire.MetaRemoveNodes, "remove-dead": wire.MetaRemoveNodes, "keep": wire.MetaKeepNodes, "retire": wire.MetaRetireNodes,
		"forget": wire.MetaForgetNodes, "voters": wire.MetaSetVoters, "place": wire.MetaPlaceReplicas, "spread": wire.MetaPlaceReplicas,
	}
	p := wire.Placement{Table: 2, Nodes: words[1:]}
	switch kind := words[0]; {
	case kind == "down":
		return parse(t, []string{"expire", words[1] + ".1.00000001"})
	case kind == "roll":
		return wire.MetaCommand{Kind: wire.MetaChangeRoll, Roll: wire.RollCommand{Action: api.RollStart}}
	case kind == "spread":
		p.Reason = wire.ReasonLoad
	case kinds[kind] == 0:
		return parse(t, words)
	}
	return wire.MetaCommand{Kind: kinds[words[0]], Nodes: words[1:], Dead: words[0] == "remove-dead", Placements: []wire.Placement{p}}
}

func TestScaleNeedsFeatureLevel2(t *testing.T) {
	scaleScript(t, `
		remove d => needs feature level 2, and the cluster is at level 1
		place a b d => needs feature level 2
		voters a b d => needs feature level 2`)
}

func TestScaleCommandsFollowTheirScripts(t *testing.T) {
	for name, script := range map[string]string{
		"a removal from start to end": `
			retire d => is not leaving
			remove a
			remove a
			voters b c d
			settle 1 1 2 3 4
			retire a => holds a replica or a vote
			place b c d
			retire a => holds a replica or a vote
			settle 2 1 7 8 11
			forget a => is not retired
			retire a
			keep a => removed already
			create u a => not a member
			forget a => has a lease
			down a
			admit a new => is being removed
			forget a
			remove a
			grant a.2.00000001 levels=1-2 => not a member
			admit a a => can never be used again
			admit a new`,
		"a promotion that is reversed may have happened": `
			voters a b d
			remove d
			voters a b c
			retire d => holds a replica or a vote
			settle 1 1 1 2 4
			retire d => holds a replica or a vote
			settle 1 2 1 2 3
			retire d`,
		"too few nodes": `
			remove a b c d e => no node would remain
			remove d x => there is no node x
			remove d e
			remove a => 2 of 5 nodes would remain (b, c), and tables have more replicas than that (t has 3)
			keep d
			remove a`,
		"nodes that are down": `
			remove-dead d => is not dead
			down d
			remove d => use --dead
			remove a e => table t needs 3 nodes, and 2 of the 3 that would remain are live: start d first
			down a
			down b
			remove-dead a => table t needs 2 of its 3 voters to change its replicas, and has 1 (down: a, b)`,
		"a leaver takes nothing": `
			remove d
			place a b d => down or leaving
			voters a b d => down or leaving
			move 2 a d => is being removed
			replace d => is being removed
			roll => node d is being removed`,
		"a roll": `
			roll
			remove d => roll 1 is running
			spread a b d => roll 1 is running
			place a b d`,
		"an old plan": `
			spread a b d
			stale spread a b e => have changed since
			move 2 d c
			stale spread a b e => have changed since`,
		"a shrink cannot be taken back": `
			place a
			place a b c => are moving
			place a b`,
		"a shrinking group may be ahead of its record": `
			place a b
			down b
			replace b => table t needs 2 of its 2 voters (a, b)`,
		"a lost replica never counts again": `
			place a b d
			down c
			replace c
			admit c new
			grant c.1.00000001 levels=1-2 disk=new
			move 2 d c => was lost with its disk
			place a b c
			down b
			remove-dead b => has 1 (down: b, c)`,
	} {
		t.Run(name, func(t *testing.T) { scaleScript(t, "raise 2"+script) })
	}
}
