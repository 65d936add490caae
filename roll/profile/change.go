package profile

// This file changes single settings of a recipe that exists, and that its operator may have edited.

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"tidal/node/config"
	"tidal/roll/contexts"
)

// Changes returns the keys of a recipe that must be set. given has only what the operator wants to change, besides the
// profile and the ids of the nodes.
func Changes(given Cluster, former *contexts.ClusterContext) ([]contexts.RecipeSetting, error) {
	if err := given.checkChanges(former); err != nil {
		return nil, err
	}

	var settings []contexts.RecipeSetting
	set := func(value string, path ...string) {
		if value != "" {
			settings = append(settings, contexts.RecipeSetting{Path: path, Value: config.Quote(value)})
		}
	}

	set(given.CA, "ca")
	set(given.Cert, "cert")
	set(given.Key, "key")
	set(given.Unit, "values", "unit")
	for _, key := range slices.Sorted(maps.Keys(given.Values)) {
		set(given.Values[key], "values", key)
	}
	if len(given.Secrets) > 0 {
		secrets := slices.Compact(slices.Sorted(slices.Values(slices.Concat(former.Secrets, given.Secrets))))
		settings = append(settings, contexts.RecipeSetting{Path: []string{"secrets"}, Value: "[" + quoteAll(secrets) + "]"})
	}

	if given.CA != "" && former.CA == "" {
		settings = append(settings, given.settingsThatTurnTLSOn(former)...)
	}

	return settings, nil
}

// checkChanges validates a cluster that has only what the flags have given.
func (c Cluster) checkChanges(former *contexts.ClusterContext) error {
	const replaceWholeRecipe = "add --profile and each --node to replace the whole recipe"
	d := profiles()[c.Profile]

	for _, key := range d.fileSettingKeys() {
		if _, isGiven := c.Values[key]; isGiven {
			return fmt.Errorf("%s cannot be changed alone: edit the recipe's settings for tls in the operator's file, or %s", key, replaceWholeRecipe)
		}
	}
	if slices.ContainsFunc(c.Nodes, func(n Node) bool { return n.Port != "" || n.Values != nil }) {
		return errors.New("--set names a node: edit that node in the operator's file, or " + replaceWholeRecipe)
	}
	if _, hasUnit := former.Values["unit"]; c.Unit != "" && !hasUnit {
		return errors.New("the recipe restarts no systemd unit: " + replaceWholeRecipe)
	}

	changedKeys := slices.Sorted(maps.Keys(c.Values))
	if c.Unit != "" {
		changedKeys = append(changedKeys, "unit")
	}
	for _, key := range changedKeys {
		if isSetByEveryNode(former, key) {
			return fmt.Errorf("each node has its own %s, so a shared one would change nothing: "+
				"edit the nodes in the operator's file, or %s", key, replaceWholeRecipe)
		}
	}

	hasCert := cmp.Or(c.Cert, former.Cert) != ""
	hasKey := cmp.Or(c.Key, former.Key) != ""
	if hasCert != hasKey || (hasCert && cmp.Or(c.CA, former.CA) == "") {
		return errors.New("a client certificate needs --ca, --cert and --key")
	}

	return cmp.Or(c.checkValues(d, c.Values), c.checkRestart())
}

// isSetByEveryNode reports whether all nodes of a recipe override a shared value.
func isSetByEveryNode(recipe *contexts.ClusterContext, key string) bool {
	for _, node := range recipe.Nodes {
		if _, isSet := node[key]; !isSet {
			return false
		}
	}

	return len(recipe.Nodes) > 0
}

// settingsThatTurnTLSOn returns what a new recipe with --ca would have, unless the operator has chosen otherwise.
func (c Cluster) settingsThatTurnTLSOn(former *contexts.ClusterContext) []contexts.RecipeSetting {
	values := map[string]string{}
	for key, value := range former.Values {
		values[key] = fmt.Sprint(value)
	}
	maps.Copy(values, c.Values)
	c.Values = values

	var settings []contexts.RecipeSetting
	if slices.Contains(ValueKeys(c.Profile), valueScheme) && values[valueScheme] == "" {
		settings = append(settings, contexts.RecipeSetting{Path: []string{"values", valueScheme}, Value: config.Quote("https")})
	}
	if former.TLS == nil {
		settings = append(settings, contexts.RecipeSetting{Path: []string{"tls", "served"}, Value: "[" + quoteAll(c.tlsAddresses()) + "]"})
	}

	return settings
}
