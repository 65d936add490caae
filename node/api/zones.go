package api

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// MaxZones is the length of the longest list of a table, or of the cluster.
const MaxZones = 8

// zoneForm accepts every non-empty Kubernetes label value.
const zoneForm = `[A-Za-z0-9][A-Za-z0-9._-]{0,62}`

// CheckZone returns an error unless a node can have a zone of this name.
func CheckZone(name string) error {
	if !regexp.MustCompile("^" + zoneForm + "$").MatchString(name) {
		return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("%.70q is not of the form %s", name, zoneForm)}
	}
	return nil
}

// Zones lists the zones whose nodes should own a table, best first and separated by commas. "" prefers no zone.
type Zones string

// List returns the names of the zones.
func (z Zones) List() []string {
	if z == "" {
		return nil
	}
	return strings.Split(string(z), ",")
}

// Under returns a table's list in a cluster with the given list: the table's zones, and then the cluster's other zones.
func (z Zones) Under(cluster Zones) Zones {
	if z == "" || cluster == "" {
		return z + cluster
	}
	names := z.List()
	for _, name := range cluster.List() {
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return Zones(strings.Join(names, ","))
}

// Check returns an error with the code bad-request if the list is too long, or has an invalid or a repeated name.
func (z Zones) Check() error {
	names := z.List()
	if len(names) > MaxZones {
		return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("%d zones are listed: want at most %d", len(names), MaxZones)}
	}
	for i, name := range names {
		if err := CheckZone(name); err != nil {
			return &Error{Code: CodeBadRequest, Message: "zone " + AsError(err).Message}
		}
		if slices.Contains(names[:i], name) {
			return &Error{Code: CodeBadRequest, Message: "zone " + name + " is listed twice"}
		}
	}
	return nil
}

// ZonesChange is the body of PUT /v1/tables/{table}/zones.
type ZonesChange struct {
	PreferredZones *Zones `json:"preferred_zones"` // required; "" removes the list
}
