package api

// Defaults are the settings of a cluster for the tables and clients that have none of their own: the answer of
// GET /v1/cluster/defaults.
type Defaults struct {
	Limits TableLimits `json:"limits"`
	// NoAccess means that a client without an Access reaches no table, unless it is an admin.
	NoAccess bool `json:"no_access"`
	// PreferredZones also holds for the leader of the metadata.
	PreferredZones Zones `json:"preferred_zones,omitempty"`
}

// DefaultsChange is the body of PUT /v1/cluster/defaults. An absent setting stays.
type DefaultsChange struct {
	Limits   LimitsChange `json:"limits,omitzero"`
	NoAccess *bool        `json:"no_access,omitempty"`

	PreferredZones *Zones `json:"preferred_zones,omitempty"`
}

// DefaultsResult is the answer to a change of the defaults.
type DefaultsResult struct {
	Defaults Defaults `json:"defaults"`
	// Unconfirmed is as in AccessResult.
	Unconfirmed []string `json:"unconfirmed,omitempty"`
}
