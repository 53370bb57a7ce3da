"""Validating, authorizing and answering requests to a coordinator. This package does no I/O.

The handshake proves either the cluster's secret or a signed credential with a role and a user (`wire.handshake`,
`wire.credentials`). `authorization` checks each request before it reaches the core, and fills in the user. It works
from a list of allowed messages, so a new message type is at first restricted to holders of the secret. Clients show
each other signed warrants for the jobs whose results they fetch (`client.data.warrants`). SECURITY.md lists the
guarantees.
"""
