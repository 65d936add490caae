package api

// Links is the result of a node's probe of its links to the other members.
type Links struct {
	// Reached are the members that answered a call which the node made for this request.
	Reached []string `json:"reached"`
}
