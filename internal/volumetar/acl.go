package volumetar

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"strings"
)

// The extended attributes in which Linux stores POSIX ACLs.
const (
	AccessACL  = "system.posix_acl_access"
	DefaultACL = "system.posix_acl_default"
)

// aclRecords maps the PAX records of "tar --acls" to those attributes.
var aclRecords = map[string]string{"SCHILY.acl.access": AccessACL, "SCHILY.acl.default": DefaultACL}

// The tags of linux/posix_acl.h, for entries without and with an ID.
var (
	aclTags      = map[string]uint16{"user": 0x01, "group": 0x04, "mask": 0x10, "other": 0x20}
	namedACLTags = map[string]uint16{"user": 0x02, "group": 0x08}
)

const aclVersion = 2

type aclEntry struct {
	tag, permissions uint16
	id               uint32
}

// encodeACL converts an ACL from text to the value of its attribute. It fails for an entry that
// has only a name, because the IDs of the archive's host are unknown here.
func encodeACL(text string) (value string, ok bool) {
	var entries []aclEntry
	for _, line := range strings.FieldsFunc(text, func(c rune) bool { return c == '\n' || c == ',' }) {
		line, _, _ = strings.Cut(line, "#")
		fields := strings.Split(strings.TrimSpace(line), ":") // TAG:NAME:PERMISSIONS, and :ID in bsdtar
		if len(fields) < 3 {
			return "", false
		}
		tag, id, permissions := fields[0], fields[1], fields[2]
		e := aclEntry{tag: aclTags[tag], id: math.MaxUint32} // ACL_UNDEFINED_ID
		if id != "" {
			if len(fields) > 3 {
				id = fields[3]
			}
			n, err := strconv.ParseUint(id, 10, 32)
			if err != nil {
				return "", false
			}
			e.tag, e.id = namedACLTags[tag], uint32(n)
		}
		if e.tag == 0 {
			return "", false
		}
		for i, letter := range "xwr" { // the bits 1, 2 and 4
			if strings.ContainsRune(permissions, letter) {
				e.permissions |= 1 << i
			}
		}
		entries = append(entries, e)
	}
	slices.SortFunc(entries, func(a, b aclEntry) int { return cmp.Or(cmp.Compare(a.tag, b.tag), cmp.Compare(a.id, b.id)) })
	order := binary.LittleEndian
	encoded := order.AppendUint32(nil, aclVersion)
	for _, e := range entries {
		encoded = order.AppendUint16(encoded, e.tag)
		encoded = order.AppendUint16(encoded, e.permissions)
		encoded = order.AppendUint32(encoded, e.id)
	}
	return string(encoded), true
}
