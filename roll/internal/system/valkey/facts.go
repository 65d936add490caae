package valkey

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync"

	"tidal/node/kit/sleep"
	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// This file reads what a node has. normal_life.go decides which of the missing facts are no loss.

const (
	commandUsers        = "ACL LIST"
	commandKeptSettings = "CONFIG GET save appendfsync dir min-replicas-to-write notify-keyspace-events requirepass " +
		"tls-auth-clients tls-cluster tls-replication"
)

// The features are the settings that INFO shows, so they are compared even where CONFIG is forbidden.
const (
	kindData         = "keys and functions"
	kindFeatures     = "features"
	kindUsers        = "users"
	kindUnknownRules = "further rules of users"
	kindSettings     = "settings"
	kindLinks        = "links to peers"
	// The id is in the Secret of its fact. In the name, it would keep --accept-loss from covering the other nodes.
	kindID = "node ids"
)

// These are the names of facts, or their beginnings, that normal_life.go needs too.
const (
	factKeys          = "keys of shard "
	factFunctions     = "functions of shard "
	factMemoryLimit   = "room for its keys under maxmemory"
	factNoMemoryLimit = "room for its keys under maxmemory 0"
	factRequirepass   = "the password in requirepass"
	factPassword      = "a password of the user "
	factRights        = "rights of the user "
	factUnixSocket    = "its Unix socket"
	factLink          = "the link to "
)

// inventory holds the answers of one node from which its facts are made.
type inventory struct {
	*node

	users system.Reading[[]aclUser]
	// unknownWords are those in the list of users that tidal cannot compare.
	unknownWords []string
	keptSettings system.Reading[fields]
}

// Facts implements facts.Source. It looks at the other nodes too, so that the history knows what they had.
func (c *cluster) Facts(ctx context.Context, id string) facts.Set {
	own, others := c.takeInventories(ctx, id)
	c.history.Note(witnessesOf(others))

	// A user is created or deleted on one node after another, so a moment later it may be on all nodes or on none.
	if own.differsInUsersFrom(others) && sleep.For(ctx, c.pause) {
		own, others = c.takeInventories(ctx, id)
		c.history.Note(witnessesOf(others))
	}

	var set facts.Set
	if own.answers() {
		own.addData(&set)
	} else {
		set.AddUnread(kindData, own.silence)
	}

	// The chosen settings only judge a successor. Around a restart, settings.go reads all.
	set.Append(own.witness().Set)
	set.Facts = slices.DeleteFunc(set.Facts, func(fact facts.Fact) bool { return fact.Kind == kindSettings })
	set.Unread = slices.DeleteFunc(set.Unread, func(unread facts.Unread) bool { return unread.Kind == kindSettings })
	return set
}

// differsInUsersFrom reports whether the node has a user, a password or a right that none of the others has.
func (v *inventory) differsInUsersFrom(others []*inventory) bool {
	witnesses := witnessesOf(others)
	return slices.ContainsFunc(v.witness().Facts, func(fact facts.Fact) bool {
		return fact.Kind == kindUsers && !system.AnyWitnessHas(witnesses, fact)
	})
}

// takeInventories leaves out the other nodes that do not answer.
func (c *cluster) takeInventories(ctx context.Context, id string) (own *inventory, others []*inventory) {
	own = c.takeInventory(ctx, c.recipe.Node(id))

	otherNodes := slices.DeleteFunc(slices.Clone(c.recipe.Nodes), func(n system.Node) bool { return n.ID == id })
	others = make([]*inventory, len(otherNodes))
	var asking sync.WaitGroup
	for i, listed := range otherNodes {
		asking.Go(func() { others[i] = c.takeInventory(ctx, listed) })
	}
	asking.Wait()

	return own, slices.DeleteFunc(others, func(other *inventory) bool { return !other.answers() })
}

func (c *cluster) takeInventory(ctx context.Context, listed system.Node) *inventory {
	return c.completeInventory(ctx, c.observeNode(ctx, listed))
}

func (c *cluster) completeInventory(ctx context.Context, n *node) *inventory {
	found := &inventory{node: n}
	if !found.answers() {
		return found
	}

	answers := c.queries.ask(ctx, n.Node, commandUsers, commandKeptSettings)
	users, settings := answers[0], answers[1]
	found.users.Value, found.unknownWords = parseUsers(users.Value)
	found.users.Err = explainUnread(users.Err, "ACL LIST", "+acl|list")
	found.keptSettings = system.Read(parseFields(settings.Value), explainUnread(settings.Err, "CONFIG GET", "+config|get"))
	return found
}

// forbiddenError says that a node will never answer a command, however often tidal asks.
type forbiddenError struct{ reason string }

// Error implements error.
func (e *forbiddenError) Error() string { return e.reason }

func explainUnread(err error, command, right string) error {
	switch {
	case err == nil:
		return nil
	case strings.HasPrefix(err.Error(), "NOPERM"):
		return &forbiddenError{reason: "tidal's user lacks the right " + right}
	case strings.HasPrefix(err.Error(), "ERR unknown"):
		return &forbiddenError{reason: "the command " + command + " is renamed or disabled"}
	}
	return fmt.Errorf("%s fails: %w", command, err)
}

func witnessesOf(inventories []*inventory) []system.Witness {
	var witnesses []system.Witness
	for _, each := range inventories {
		witnesses = append(witnesses, each.witness())
	}
	return witnesses
}

// witness returns all facts except the data, whose levels change all the time.
func (v *inventory) witness() system.Witness {
	var set facts.Set
	if !v.answers() {
		for _, kind := range []string{kindID, kindFeatures, kindSettings, kindUsers, kindLinks} {
			set.AddUnread(kind, v.silence)
		}
		return system.Witness{Set: set}
	}

	set.Facts = append(set.Facts, facts.Fact{Kind: kindID, Name: "its id in the cluster", Secret: v.valkeyID})
	v.addFeatures(&set)
	v.addSettings(&set)
	v.addUsers(&set)
	v.addLinks(&set)
	return system.Witness{Incarnation: v.info["run_id"], Set: set}
}

// addData names the shard as a plan does, so that --allow-data-loss covers these facts.
func (v *inventory) addData(set *facts.Set) {
	set.AddLevel(kindData, factKeys+v.shardName(), facts.LevelOf(v.info.lastingKeyCount()))
	if functions := v.info.number("number_of_functions"); functions > 0 {
		set.AddLevel(kindData, factFunctions+v.shardName(), facts.LevelOf(functions))
	}
}

// chosenFacts adds the facts of one kind that depend on settings.
type chosenFacts struct {
	set  *facts.Set
	kind string
}

// addIf takes the settings as facts.Fact.Settings has them.
func (c chosenFacts) addIf(has bool, name, settings string) {
	if has {
		c.add(facts.Fact{Name: name, Settings: settings})
	}
}

func (c chosenFacts) add(fact facts.Fact) {
	fact.Kind = c.kind
	c.set.Facts = append(c.set.Facts, fact)
}

func (v *inventory) addFeatures(set *facts.Set) {
	features := chosenFacts{set: set, kind: kindFeatures}
	if limit := v.info.number("maxmemory"); limit > 0 {
		set.AddLevel(kindFeatures, factMemoryLimit, facts.LevelOf(limit))
	} else {
		set.Add(kindFeatures, factNoMemoryLimit)
	}

	policy := v.info["maxmemory_policy"]
	features.addIf(v.info["aof_enabled"] == "1", "the setting appendonly yes", "appendonly")
	features.addIf(policy == "noeviction", "the setting maxmemory-policy noeviction", "maxmemory-policy")
	features.addIf(!strings.HasPrefix(policy, "allkeys"), "a maxmemory-policy that spares the keys which never expire", "maxmemory-policy")
	features.addIf(v.info.hasListener("tls"), "its port with TLS", "tls-port")
	features.addIf(v.info.hasListener("tcp"), "its port without TLS", "port")
	features.addIf(v.info.hasListener("unix"), factUnixSocket, "unixsocket")

	// Valkey 9.1 lists its Lua as a module, which is no loss after a return to an older version.
	for _, module := range v.modules {
		features.addIf(module != "lua", "the module "+module, "loadmodule")
	}
}

// addSettings adds the settings that a successor must have too.
func (v *inventory) addSettings(set *facts.Set) {
	if v.keptSettings.Err != nil {
		set.AddUnread(kindSettings, v.keptSettings.Err)
		return
	}
	settings := v.keptSettings.Value
	chosen := chosenFacts{set: set, kind: kindSettings}

	// An append-only file keeps more than snapshots do, so a change from those to that is no loss.
	appends := v.info["aof_enabled"] == "1"
	persists := appends || settings["save"] != ""
	chosen.addIf(persists, "its persistence by save or appendonly", "save appendonly")
	chosen.addIf(persists && !system.IsTemporaryFolder(settings["dir"]), "a dir that outlasts a reboot", "dir save appendonly")
	chosen.addIf(appends && settings["appendfsync"] != "no", "the setting appendfsync everysec or always", "appendfsync appendonly")
	chosen.addIf(appends && settings["appendfsync"] == "always", "the setting appendfsync always", "appendfsync appendonly")

	if replicas := settings.number("min-replicas-to-write"); replicas > 0 {
		chosen.add(facts.Fact{Name: "the setting min-replicas-to-write", Level: facts.LevelOf(replicas), Settings: "min-replicas-to-write"})
	}
	if password := settings["requirepass"]; password != "" {
		chosen.add(facts.Fact{Name: factRequirepass, Secret: fmt.Sprintf("%x", sha256.Sum256([]byte(password))), Settings: "requirepass"})
	}
	for _, name := range []string{"tls-auth-clients", "tls-cluster", "tls-replication"} {
		chosen.addIf(v.info.hasListener("tls") && settings[name] == "yes", "the setting "+name+" yes", name)
	}

	// The flag A is short for most classes of events. Without K or E, no event is sent at all.
	flags := settings["notify-keyspace-events"]
	for _, flag := range strings.ReplaceAll(flags, "A", "g$lshzxetd") {
		chosen.addIf(strings.ContainsAny(flags, "KE"), fmt.Sprintf("the flag %c of notify-keyspace-events", flag), "notify-keyspace-events")
	}
}

// addUsers puts all names before the details, because the journal may lack the room for both.
func (v *inventory) addUsers(set *facts.Set) {
	if v.users.Err != nil {
		set.AddUnread(kindUsers, v.users.Err)
		return
	}

	if len(v.unknownWords) > 0 {
		set.AddUnread(kindUnknownRules, errUnknownWords(v.unknownWords))
	}

	enabled := slices.DeleteFunc(slices.Clone(v.users.Value), func(user aclUser) bool { return !user.isEnabled })
	admitsAnyone := slices.ContainsFunc(enabled, func(user aclUser) bool { return user.name == "default" && user.needsNoPassword })
	set.AddIf(!admitsAnyone, kindUsers, "the demand that clients log in")
	for _, user := range enabled {
		set.Add(kindUsers, "the user "+user.name)
	}

	for _, user := range enabled {
		set.AddIf(user.needsNoPassword, kindUsers, "the login without a password of the user "+user.name)
		if len(user.passwordHashes) > 0 {
			hashes := strings.Join(slices.Sorted(slices.Values(user.passwordHashes)), " ")
			set.Facts = append(set.Facts, facts.Fact{Kind: kindUsers, Name: factPassword + user.name, Secret: hashes})
		}

		// The name has the rules, so that even a resumed roll can tell whether the present ones are wider.
		for _, rules := range user.selectors {
			set.Add(kindUsers, factRights+user.name+": "+strings.Join(rules, " "))
		}
	}
}

func (v *inventory) addLinks(set *facts.Set) {
	for i := range v.entries {
		peer := &v.entries[i]
		set.AddIf(!peer.has("myself") && peer.isInTouch(), kindLinks, factLink+peer.address())
	}
}
