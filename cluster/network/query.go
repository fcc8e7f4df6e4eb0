package network

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"time"

	rawnetlink "github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// This file has the netlink queries that repeat for each task of an idle node. The usual library allocates 64 KiB for
// each reply.

const queryTimeout = time.Minute

var errShortReply = errors.New("truncated netlink reply")

// queryKernel returns the replies to a request, from the thread's network namespace.
func queryKernel(family int, header rawnetlink.Header, request []byte) (replies [][]byte, err error) {
	conn, err := rawnetlink.Dial(family, nil)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(queryTimeout)); err != nil {
		return nil, err
	}
	header.Flags |= rawnetlink.Request
	messages, err := conn.Execute(rawnetlink.Message{Header: header, Data: request})
	for _, message := range messages {
		if message.Header.Flags&rawnetlink.DumpInterrupted != 0 {
			return nil, netlink.ErrDumpInterrupted
		}
		replies = append(replies, message.Data)
	}
	return replies, err
}

func queryLink(name string) (netlink.Link, error) {
	request := append(make([]byte, unix.SizeofIfInfomsg), nl.NewRtAttr(unix.IFLA_IFNAME, nl.ZeroTerminated(name)).Serialize()...)
	replies, err := queryKernel(unix.NETLINK_ROUTE, rawnetlink.Header{Type: unix.RTM_GETLINK}, request)
	switch {
	case err != nil:
		return nil, err
	case len(replies) == 0:
		return nil, errShortReply
	}
	return netlink.LinkDeserialize(nil, replies[0])
}

// queryAddresses returns the IPv4 addresses of a link.
func queryAddresses(index int) (all []netip.Prefix, err error) {
	header := rawnetlink.Header{Type: unix.RTM_GETADDR, Flags: rawnetlink.Dump}
	replies, err := queryKernel(unix.NETLINK_ROUTE, header, nl.NewIfAddrmsg(unix.AF_INET).Serialize())
	for _, reply := range replies {
		message := nl.DeserializeIfAddrmsg(reply)
		addr, isValid := netip.AddrFromSlice(attributes(reply[message.Len():])[unix.IFA_LOCAL])
		if isValid && int(message.Index) == index {
			all = append(all, netip.PrefixFrom(addr, int(message.Prefixlen)))
		}
	}
	return all, err
}

// queryGeneration returns a number that changes with each transaction of nftables, by any program.
func queryGeneration() (uint32, error) {
	header := rawnetlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_GETGEN}
	replies, err := queryKernel(unix.NETLINK_NETFILTER, header, make([]byte, nl.SizeofNfgenmsg))
	if err != nil {
		return 0, fmt.Errorf("read the generation of nftables: %w", err)
	}
	for _, reply := range replies {
		if id := attributes(reply[nl.SizeofNfgenmsg:])[unix.NFTA_GEN_ID]; len(id) == 4 {
			return binary.BigEndian.Uint32(id), nil
		}
	}
	return 0, errShortReply
}

// isFiltered reports whether a bridge is known to pass its IPv4 frames through netfilter.
func isFiltered(index int) bool {
	link := nl.NewIfInfomsg(unix.AF_UNSPEC)
	link.Index = int32(index)
	replies, err := queryKernel(unix.NETLINK_ROUTE, rawnetlink.Header{Type: unix.RTM_GETLINK}, link.Serialize())
	if err != nil || len(replies) == 0 || len(replies[0]) < unix.SizeofIfInfomsg {
		return false
	}
	info := attributes(attributes(replies[0][unix.SizeofIfInfomsg:])[unix.IFLA_LINKINFO])
	return bytes.Equal(attributes(info[unix.IFLA_INFO_DATA])[unix.IFLA_BR_NF_CALL_IPTABLES], []byte{1})
}
