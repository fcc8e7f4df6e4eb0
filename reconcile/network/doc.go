// Package network has the rules for addresses and traffic: subnets, virtual IPs, and the tasks behind each name and
// route.
package network
