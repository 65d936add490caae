package router

import "tidal/node/api"

// RefusalCodes returns the codes that a roll's gate counts as refusals.
func RefusalCodes() []api.Code {
	return []api.Code{
		api.CodeStaleOwner, api.CodeNoOwner, api.CodeOwnerUnreachable, api.CodeOutcomeUnknown, api.CodeBehind,
		api.CodeTooMany, api.CodeNotReady, api.CodeDiskFull,
	}
}
