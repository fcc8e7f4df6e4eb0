// Package traffic has how clients reach services across the cluster: routes, certificates, floating addresses and
// network policy.
package traffic
