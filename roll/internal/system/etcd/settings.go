package etcd

import (
	"context"
	"regexp"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// This file reads the settings of a member. etcd has no page for those, and shows nearly nothing of a configuration file.

const (
	kindFlags         = "flags"
	kindShownSettings = "settings in its metrics"
)

// Settings implements system.Inspectable.
func (c *cluster) Settings(ctx context.Context, id string) []facts.Page {
	values := c.recipe.Node(id).Values
	status, statusErr := c.queries.status(ctx, values["url"])
	if statusErr != nil {
		return []facts.Page{{Kind: kindFlags, Err: statusErr}, {Kind: kindShownSettings, Err: statusErr}}
	}

	arguments, err := c.argumentsOf(ctx, id)
	flags := facts.Page{Kind: kindFlags, Version: status.GetVersion(), Settings: system.FlagsOf(arguments), Err: err}

	metrics, err := c.queries.page(ctx, metricsURL(values))
	shown := facts.Page{Kind: kindShownSettings, Version: status.GetVersion(), Err: err}
	addSettingsInMetrics(&shown, metrics)

	return []facts.Page{flags, shown}
}

// addSettingsInMetrics adds the few metrics that are no statistics. They show a setting wherever it comes from.
func addSettingsInMetrics(page *facts.Page, metrics string) {
	// No version has changed the default of the quota, and a member whose data exceed it stops all writes.
	for _, found := range regexp.MustCompile(`(?m)^etcd_server_quota_backend_bytes (\S+)$`).FindAllStringSubmatch(metrics, 1) {
		page.Add("quota-backend-bytes", found[1], facts.OriginOperator)
	}

	for _, found := range regexp.MustCompile(`(?m)^etcd_server_feature_enabled\{name="(\w{1,64})".*\} (\S+)$`).FindAllStringSubmatch(metrics, -1) {
		page.Add("feature-gates."+found[1], found[2], facts.OriginUnknown)
	}

	// A newer Go raises this limit by itself.
	for _, found := range regexp.MustCompile(`(?m)^process_max_fds (\S+)$`).FindAllStringSubmatch(metrics, 1) {
		page.Add("LimitNOFILE", found[1], facts.OriginUnknown)
	}
}

// Folders implements system.Inspectable.
func (c *cluster) Folders(ctx context.Context, id string) (map[string]string, error) {
	folders := map[string]string{}
	for purpose, pattern := range map[string]string{"data folder": databasePattern, "log": logPattern} {
		found, err := c.recipe.Machine(id).FoldersOfOpenFiles(ctx, pattern)
		if err != nil {
			return nil, err
		}
		folders[purpose] = found[0]
	}
	return folders, nil
}
