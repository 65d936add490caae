package nats

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"tidal/roll/internal/facts"
)

// This file turns the answers of a server into facts. normal_life.go decides which of the missing ones are no loss.

const (
	kindJetStream = "shares in JetStream"
	kindOffers    = "offers to clients"
	kindLogins    = "logins"
	kindRoutes    = "routes"
	kindGateways  = "gateways"
	kindLeafNodes = "leaf nodes"
	kindAccounts  = "accounts"
	kindStreams   = "streams and consumers"
)

// These are the beginnings of the names of facts that normal_life.go needs too.
const (
	factRouteToNode      = "the route to node "
	factOutboundGateway  = "the gateway to the cluster "
	factInboundGateway   = "the gateway from the cluster "
	factAcceptedLeaf     = "the leaf node "
	factAPILevel         = "the level of JetStream's API that its streams and consumers need"
	factJetStreamAccount = "JetStream for the account "
)

// facts returns all facts of a server, except those that only the restarted server is asked for.
func (v *inventory) facts(all []*inventory) facts.Set {
	var set facts.Set
	for _, kind := range []struct {
		name string
		err  error
		add  func(*facts.Set)
	}{
		{kindJetStream, v.jetStream.Err, v.addShareInJetStream},
		{kindRoutes, v.routes.Err, func(set *facts.Set) { v.addRoutes(set, all) }},
		{kindGateways, v.gateways.Err, v.addGateways},
		{kindLeafNodes, v.leaves.Err, v.addLeafNodes},
		{kindAccounts, cmp.Or(v.accounts.Err, v.jetStream.Err), v.addAccounts},
	} {
		if err := cmp.Or(v.info.Err, kind.err); err != nil {
			set.AddUnread(kind.name, err)
		} else {
			kind.add(&set)
		}
	}
	return set
}

// addShareInJetStream adds what no setting shows. Without max_file_store, each start takes that limit from the free disk.
func (v *inventory) addShareInJetStream(set *facts.Set) {
	jetStream := &v.jetStream.Value
	if jetStream.IsDisabled {
		return
	}

	set.AddIf(v.meta() != nil, kindJetStream, "its vote in JetStream's metadata")
	set.AddIf(jetStream.ReservedStorage <= jetStream.Config.MaxStorage, kindJetStream, "the room that its streams have reserved under max_file_store")
	set.AddIf(jetStream.ReservedMemory <= jetStream.Config.MaxMemory, kindJetStream, "the room that its streams have reserved under max_memory_store")
}

// addOffers adds the settings that a client also needs on the server to which it moves.
func (v *inventory) addOffers(set *facts.Set) {
	info := &v.info.Value
	if info.MQTT.Port != 0 {
		set.Facts = append(set.Facts, facts.Fact{Kind: kindOffers, Name: "its port for MQTT", Settings: "mqtt.port"})
	}
	if info.WebSocket.Port != 0 {
		set.Facts = append(set.Facts, facts.Fact{Kind: kindOffers, Name: "its port for WebSocket", Settings: "websocket.port"})
	}

	payload := facts.Fact{Kind: kindOffers, Name: "room for a message under max_payload", Level: info.MaxPayload, Settings: "max_payload"}
	set.Facts = append(set.Facts, payload)
}

// addRoutes names a peer by its node, because its id changes with each start, and NATS 2.9 does not tell its name.
func (v *inventory) addRoutes(set *facts.Set, all []*inventory) {
	names := map[string]bool{}
	for _, route := range v.routes.Value.Routes {
		at := slices.IndexFunc(all, func(other *inventory) bool { return other.answers() && other.info.Value.ID == route.RemoteID })
		if at >= 0 {
			names[factRouteToNode+all[at].node] = true
		} else if route.RemoteName != "" {
			names["the route to the server "+route.RemoteName] = true
		}
	}

	for _, name := range slices.Sorted(maps.Keys(names)) {
		set.Add(kindRoutes, name)
	}
}

func (v *inventory) addGateways(set *facts.Set) {
	for _, name := range slices.Sorted(maps.Keys(v.gateways.Value.Outbound)) {
		set.Add(kindGateways, factOutboundGateway+name)
	}
	for _, name := range slices.Sorted(maps.Keys(v.gateways.Value.Inbound)) {
		set.Add(kindGateways, factInboundGateway+name)
	}
}

// addLeafNodes only counts the connections that the server has opened itself, because any server of a hub may take them.
func (v *inventory) addLeafNodes(set *facts.Set) {
	solicited := map[string]int64{}
	accepted := map[string]bool{}
	for _, leaf := range v.leaves.Value.Leaves {
		// NATS 2.9 tells neither the name of the other side, nor which side has connected.
		isSolicited := leaf.IsSolicited || (leaf.Name == "" && len(v.info.Value.Leaf.Remotes) > 0)
		if isSolicited {
			solicited[leaf.Account]++
		} else {
			accepted[factAcceptedLeaf+cmp.Or(leaf.Name, "(unnamed)")+" of the account "+leaf.Account] = true
		}
	}

	for _, account := range slices.Sorted(maps.Keys(solicited)) {
		set.AddLevel(kindLeafNodes, "a connection to a hub for the account "+account, solicited[account])
	}
	for _, name := range slices.Sorted(maps.Keys(accepted)) {
		set.Add(kindLeafNodes, name)
	}
}

func (v *inventory) addAccounts(set *facts.Set) {
	for _, account := range v.accounts.Value {
		set.Add(kindAccounts, "the account "+account.Name)
	}
	for _, account := range v.jetStream.Value.Accounts {
		set.AddIf(!isBuiltIn(account.ID), kindAccounts, factJetStreamAccount+account.ID)
	}

	// Imports and mappings are only counted, so that an operator may rename or widen their subjects.
	for _, account := range v.accounts.Value {
		imports := map[string]int64{}
		for _, imported := range account.Imports {
			if !imported.IsInvalid && imported.From != v.info.Value.SystemAccount {
				imports[imported.From]++
			}
		}
		for _, from := range slices.Sorted(maps.Keys(imports)) {
			set.AddLevel(kindAccounts, "an import of the account "+account.Name+" from "+from, imports[from])
		}

		if mapped := slices.DeleteFunc(slices.Collect(maps.Keys(account.Mappings)), isBuiltIn); len(mapped) > 0 {
			set.AddLevel(kindAccounts, "a subject mapping of the account "+account.Name, int64(len(mapped)))
		}
	}
}

// isBuiltIn reports whether NATS itself has made an account or a subject. Those come and go with its versions.
func isBuiltIn(name string) bool { return strings.HasPrefix(name, "$") }

// lastingGroups returns the streams and the durable consumers of a server. Those with one replica come first, because
// nothing restores them, and the journal may lack the room for all.
func (s *server) lastingGroups() []*group {
	groups := slices.DeleteFunc(groupsOf([]*server{s}), func(g *group) bool { return !g.isStream() && g.consumerConfig.isEphemeral() })
	slices.SortStableFunc(groups, func(a, b *group) int { return cmp.Compare(a.memberCount(), b.memberCount()) })
	return groups
}

// fact describes a group that one server has listed. Its name is that of the group's loss in a plan.
func (g *group) fact() facts.Fact {
	fact := facts.Fact{Kind: kindStreams, Name: "the " + g.String()}

	// The leader of a consumer counts a delivery before its followers do, and so may return with a lower count.
	if g.isStream() || g.memberCount() == 1 {
		fact.Level = facts.LevelOf(g.replicas[0].position)
	}
	return fact
}

// addNeededAPILevel prepares for a return to an older version. That keeps the streams which it does not understand
// offline, and calls itself healthy all the same, so they would seem to be deleted.
func addNeededAPILevel(set *facts.Set, groups []*group) {
	var highest int64
	for _, g := range groups {
		text := cmp.Or(g.consumerConfig.Metadata.NeededAPILevel, g.streamConfig.Metadata.NeededAPILevel)
		level, _ := strconv.ParseInt(text, 10, 64) // A group without a level needs none.
		highest = max(highest, level)
	}

	if highest > 0 {
		set.AddLevel(kindStreams, factAPILevel, highest)
	}
}
