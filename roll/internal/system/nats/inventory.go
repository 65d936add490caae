package nats

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"sync"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// This file asks the servers for their facts.

// pageOfAccounts is the form of /jsz that lists no streams.
const pageOfAccounts = "/jsz?accounts=true&limit=1000000"

// inventory holds the answers of one server from which its facts are made.
type inventory struct {
	*server

	gateways system.Reading[gatewayList]
	leaves   system.Reading[leafList]
	accounts system.Reading[[]accountDetail]
}

// Facts implements facts.Source. It looks at the other servers too, so that the history knows what they had.
func (c *cluster) Facts(ctx context.Context, id string) facts.Set {
	own, all := c.takeInventories(ctx, id)
	c.history.Note(witnessesBeside(own, all))
	set := own.facts(all)

	// NATS does not list its users. applications.go tries those that the recipe names.
	if err := c.logIn(ctx, c.recipe.Node(id)); err != nil {
		set.AddUnread(kindLogins, err)
	} else {
		set.Add(kindLogins, "the login of tidal's user")
	}

	if err := cmp.Or(own.info.Err, own.jetStream.Err); err != nil {
		set.AddUnread(kindStreams, err)
		return set
	}
	c.addStore(ctx, &set, own)

	groups := own.lastingGroups()
	addNeededAPILevel(&set, groups)
	for _, g := range groups {
		set.Facts = append(set.Facts, g.fact())
		c.addMessages(&set, g)
		c.creations.first(id, g)
	}
	return set
}

// takeInventories reads the streams of one server only, because that is the longest answer by far.
func (c *cluster) takeInventories(ctx context.Context, id string) (own *inventory, all []*inventory) {
	all = make([]*inventory, len(c.recipe.Nodes))
	var asking sync.WaitGroup
	for i, node := range c.recipe.Nodes {
		jetStreamPage := pageOfAccounts
		if node.ID == id {
			jetStreamPage = pageOfEverything
		}
		asking.Go(func() { all[i] = c.takeInventory(ctx, node, jetStreamPage) })
	}
	asking.Wait()

	return inventoryOf(all, id), all
}

// inventoryOf returns nil if the recipe has no such node.
func inventoryOf(all []*inventory, id string) *inventory {
	at := slices.IndexFunc(all, func(each *inventory) bool { return each.node == id })
	if at < 0 {
		return nil
	}
	return all[at]
}

func (c *cluster) takeInventory(ctx context.Context, node system.Node, jetStreamPage string) *inventory {
	found := &inventory{server: c.observeServer(ctx, node, jetStreamPage)}
	if !found.answers() {
		return found
	}

	found.routes = readPage[routeList](ctx, c, node, "/routez")
	found.gateways = readPage[gatewayList](ctx, c, node, "/gatewayz")
	found.leaves = readPage[leafList](ctx, c, node, "/leafz")
	if !found.info.Value.loadsAccountsOnDemand() {
		found.accounts = system.Read(c.readAccounts(ctx, node))
	}
	return found
}

func (c *cluster) readAccounts(ctx context.Context, node system.Node) ([]accountDetail, error) {
	list := readPage[accountPage](ctx, c, node, "/accountz")
	if list.Err != nil {
		return nil, list.Err
	}

	var accounts []accountDetail
	for _, name := range slices.Sorted(slices.Values(list.Value.Names)) {
		// The default account may have mappings, and stays when the operator adds other accounts.
		if isBuiltIn(name) && name != defaultAccount {
			continue
		}

		page := readPage[accountPage](ctx, c, node, "/accountz?acc="+url.QueryEscape(name))
		if page.Err != nil {
			return nil, page.Err
		}
		accounts = append(accounts, page.Value.Detail)
	}
	return accounts, nil
}

// witnessesBeside returns the facts of the other servers that answer.
func witnessesBeside(own *inventory, all []*inventory) []system.Witness {
	var witnesses []system.Witness
	for _, other := range all {
		if other != own && other.answers() {
			witnesses = append(witnesses, system.Witness{Incarnation: other.info.Value.ID, Set: other.facts(all)})
		}
	}
	return witnesses
}

func tryLogin(ctx context.Context, recipe *system.Recipe, node system.Node) error {
	opened, err := connectTo(ctx, recipe, node)
	if err == nil {
		opened.close()
	}
	return err
}
