apiVersion: v2
name: tidal
description: A replicated key-value store that keeps serving during restarts and upgrades
type: application
version: 0.9.0
kubeVersion: ">=1.27.0-0"
