package server

import (
	"net/http"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/clip"
)

// withoutIgnoredConditions makes a handler refuse whatever looks like a condition and is none. Otherwise a client would
// rely on a protection that it does not have.
func withoutIgnoredConditions(handle handler) handler {
	return func(x *exchange) error {
		if err := x.refuseUnknownConditions(); err != nil {
			return err
		}
		if err := x.refuseBodyOfDelete(); err != nil {
			return err
		}
		return handle(x)
	}
}

// refuseUnknownConditions refuses a conditional header, unless the route obeys it.
func (x *exchange) refuseUnknownConditions() error {
	for name := range x.r.Header {
		isCondition := name == "If" || strings.HasPrefix(name, "If-")
		if isCondition && !x.takesCondition(name) {
			return &api.Error{
				Code:    api.CodeBadRequest,
				Message: "header " + clip.Input(name) + " is no condition that this request takes",
				Hint:    "the PUT or DELETE of a single row takes If-Match and If-None-Match, a batch has if_version in its lines, and a transaction has its conditions in the body",
			}
		}
	}
	return nil
}

func (x *exchange) takesCondition(header string) bool {
	if x.r.Method == http.MethodGet || x.r.Method == http.MethodHead {
		// Caches send these only to save a transfer, so the whole answer is always right.
		return header == "If-None-Match" || header == "If-Modified-Since" || header == "If-Range"
	}
	return x.rt.isRow() && (header == "If-Match" || header == "If-None-Match")
}

// refuseBodyOfDelete refuses the body of a DELETE, in which a client may have put a condition. No route reads one.
func (x *exchange) refuseBodyOfDelete() error {
	if x.r.Method != http.MethodDelete || x.r.ContentLength <= 0 {
		return nil
	}
	return &api.Error{Code: api.CodeBadRequest, Message: "a DELETE takes no body", Hint: "the condition of a single row's delete is the header If-Match"}
}
