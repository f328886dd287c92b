package netproxy

import "strings"

// Comment extracts the comment from the user data of an nftables rule, which nft writes as
// type-length-value records. Other programs can store anything there, so malformed data yields "".
func Comment(data []byte) string {
	const comment = 0 // NFTNL_UDATA_RULE_COMMENT
	for len(data) >= 2 {
		kind, rest := data[0], data[2:]
		length := int(data[1])
		if length > len(rest) {
			return ""
		}
		if kind == comment {
			return strings.TrimSuffix(string(rest[:length]), "\x00")
		}
		data = rest[length:]
	}
	return ""
}
