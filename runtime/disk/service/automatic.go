package service

// An automatic backup is one that no user has requested or scheduled, so it must not harm the node's apps.

// automaticLock, which belongs to no location, lets a node run one at a time.
const automaticLock = "automatic"

// automaticSpare returns the free space that an automatic backup leaves. A backup that stopped just above the eviction
// threshold would let the apps' next writes cause disk pressure.
func automaticSpare(evictionThreshold int64) int64 { return evictionThreshold + evictionThreshold/2 }
