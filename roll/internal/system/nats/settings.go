package nats

import (
	"context"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"

	"tidal/roll/internal/facts"
)

// This file reads the settings of a server. /varz mixes them with statistics, of which each version has more. So only known
// fields count, and the digest of the configuration stands for all that the page does not show.

// Settings implements system.Inspectable.
func (c *cluster) Settings(ctx context.Context, id string) []facts.Page {
	answer := readPage[map[string]json.RawMessage](ctx, c, c.recipe.Node(id), "/varz")
	fields := map[string]string{}
	flatten(fields, "", answer.Value)
	maskGeneratedNames(fields)

	page := facts.Page{Kind: "settings", Version: strings.Trim(fields["version"], `"`), Err: answer.Err}
	isSetting := regexp.MustCompile(settingsInVarz)
	for _, field := range slices.Sorted(maps.Keys(fields)) {
		if isSetting.MatchString(field) {
			name, aliases := namesInFile(field)
			page.Add(name, fields[field], facts.OriginUnknown, aliases...)
		}
	}

	// The digest came with NATS 2.11.
	if digest := fields["config_digest"]; digest != "" {
		page.Settings = append(page.Settings, facts.Setting{Name: "config_digest", Value: digest, IsDigest: true})
	}
	return []facts.Page{page}
}

// settingsInVarz leaves out the addresses that a server learns from its peers, the ends of certificates, and JetStream's
// limits for memory and files, which it works out anew at each start unless its file has them.
const settingsInVarz = `^(server_name|host|port|tags|system_account|trusted_keys|write_deadline|write_timeout|tls_(required|verify|timeout|ocsp_peer_verify)|` +
	`(auth|http|https|max|ping)_(required|timeout|host|port|base_path|connections|subscriptions|control_line|payload|pending|interval|max)|` +
	`(metadata|feature_flags|jetstream\.limits)\..*|` +
	`jetstream\.config\.(store_dir|sync_interval|sync_always|domain|compress_ok|unique_tag|strict)|` +
	`(cluster|gateway|leaf|mqtt|websocket)\.(name|addr|host|port|cluster_port|advertise|pool_size|no_tls|no_auth_user|compression|same_origin|` +
	`allowed_origins|reject_unknown|connect_retries|ack_wait|max_ack_pending|js_domain|tls_(required|verify|map|timeout)|(auth|handshake)_timeout)|` +
	`cluster\.urls)$`

// flatten adds the fields of an object under names with dots. Their values stay JSON.
func flatten(fields map[string]string, prefix string, object map[string]json.RawMessage) {
	for name, value := range object {
		var inner map[string]json.RawMessage
		if json.Unmarshal(value, &inner) == nil {
			flatten(fields, prefix+name+".", inner)
		} else {
			fields[prefix+name] = strings.Join(strings.Fields(string(value)), " ")
		}
	}
}

// namesInFile returns the name that a field of /varz has in the configuration file, and the other keys that can set it.
func namesInFile(field string) (name string, aliases []string) {
	name = strings.NewReplacer(
		"jetstream.config.", "jetstream.", "leaf.", "leafnodes.",
		"cluster.addr", "cluster.host", "cluster.cluster_port", "cluster.port", "cluster.urls", "cluster.routes",
	).Replace(field)

	last := name[strings.LastIndex(name, ".")+1:]
	section := strings.TrimSuffix(name, last)
	switch {
	case last == "host", last == "port":
		aliases = []string{section + "listen"}
	case strings.HasPrefix(last, "tls_"):
		aliases = []string{section + "tls", section + "tls." + strings.TrimPrefix(last, "tls_")}
	case strings.HasPrefix(last, "auth_"):
		aliases = []string{section + "authorization", section + "authorization." + strings.TrimPrefix(last, "auth_"), "accounts"}
	case strings.HasPrefix(last, "http"):
		aliases = []string{"http", "https"}
	case last == "sync_always":
		aliases = []string{section + "sync_interval"}
	case last == "tags":
		aliases = []string{"server_tags"}
	}
	return name, aliases
}

// Folders implements system.Inspectable.
func (c *cluster) Folders(ctx context.Context, id string) (map[string]string, error) {
	own := c.observeServer(ctx, c.recipe.Node(id), pageOfAccounts)
	if !own.answers() {
		return nil, own.info.Err
	}

	folders := map[string]string{}
	if folder := own.jetStream.Value.Config.StoreDir; folder != "" {
		folders["store"] = folder
	}
	return folders, own.jetStream.Err
}
