package nft

import (
	"github.com/google/nftables"
	"github.com/google/nftables/userdata"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// declareValueByteOrder adds the byte order of the values to a message that creates a session affinity map,
// whose values (backend IDs) have the type mark. The
// nftables library has no field for it. Without it, the nft command lists the values with their bytes
// reversed, and clients lose their backends when a saved ruleset is loaded.
func declareValueByteOrder(m *netlink.Message) error {
	if m.Header.Type != unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_NEWSET {
		return nil
	}
	var valueType uint32
	err := forEachAttribute(m.Data[nfgenmsgLen:], func(ad *netlink.AttributeDecoder) {
		if ad.Type() == unix.NFTA_SET_DATA_TYPE {
			valueType = ad.Uint32()
		}
	})
	if err != nil || valueType != nftables.TypeMark.GetNFTMagic() {
		return err
	}
	const hostEndian = 1 // BYTEORDER_HOST_ENDIAN
	attribute, err := netlink.MarshalAttributes([]netlink.Attribute{
		{Type: unix.NFTA_SET_USERDATA, Data: userdata.AppendUint32(nil, userdata.NFTNL_UDATA_SET_DATABYTEORDER, hostEndian)},
	})
	m.Data = append(m.Data, attribute...)
	m.Header.Length += uint32(len(attribute))
	return err
}
