package disk

// MayHaveStandby reports whether pods use the disk and it has taken part in a copy. Only the leader knows whether the
// volume still has a standby copy.
func (r Record) MayHaveStandby() bool { return r.Live && r.Generation > 0 }
