package persistent

// Origin is the request that last replaced a volume's data. It is recorded together with the switch to the new disk,
// so it proves that the request has finished. A move keeps it, and a volume that started empty has none.
type Origin struct {
	Verb Verb   `json:"verb"`
	Disk string `json:"disk"` // that the request filled
}
