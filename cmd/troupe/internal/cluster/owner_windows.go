package cluster

// ownerOf returns -1: Windows has no numeric user IDs.
func ownerOf(string) int { return -1 }
