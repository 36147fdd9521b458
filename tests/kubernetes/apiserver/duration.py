"""How often and how long the tests of procedures and tenants run. METASTORE_ACCIDENTS_LONG=1 selects the long run."""

import os

IS_LONG = os.environ.get("METASTORE_ACCIDENTS_LONG") == "1"
ROUNDS = 10 if IS_LONG else 1
# How long restored objects must stay.
STAY_SECONDS = 60 if IS_LONG else 10
# How long the controller manager of a full tenant must keep its Lease. It exits after 10 seconds without a renewal.
LEASE_SECONDS = 300 if IS_LONG else 20
