package nft

import (
	"bytes"

	"github.com/google/nftables/userdata"

	"github.com/troupe-sh/troupe/netproxy"
)

// originalMarker ends the user data of each rule that the agent writes. The nft command does not list
// an attribute of this type, so a rule that was loaded from a saved ruleset lacks it.
var originalMarker = userdata.AppendString(nil, 0x74, "") // a type that nft does not define

// encodeTag returns the user data of a rule with a [ruleset.Rule.Tag].
func encodeTag(tag string) []byte {
	return append(userdata.AppendString(nil, userdata.TypeComment, tag), originalMarker...)
}

// decodeTag is the inverse of encodeTag. A copy of a rule gets another tag, so the agent replaces it:
// not every version of nft loads exactly what it has listed.
func decodeTag(data []byte) string {
	if !bytes.HasSuffix(data, originalMarker) {
		return "copy-" + netproxy.Comment(data)
	}
	return netproxy.Comment(data)
}
