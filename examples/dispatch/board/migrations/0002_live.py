"""Installs Rollcall's outbox, and the trigger that announces changed jobs."""

import os
import subprocess

from django.db import migrations

# In your application, commit the SQL that `rollcall outbox sql` prints, so that migrating needs no `rollcall` binary.
OUTBOX = subprocess.check_output([os.environ.get("ROLLCALL_BIN", "rollcall"), "outbox", "sql"], text=True)

TRIGGER = """
CREATE FUNCTION announce_job() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM rollcall_outbox.publish('board/' || tenant, 'changed', 'null')
    FROM (SELECT OLD.tenant_id UNION SELECT NEW.tenant_id) tenants (tenant) WHERE tenant IS NOT NULL;
    RETURN NULL;
END $$;
CREATE TRIGGER announce_job AFTER INSERT OR UPDATE OR DELETE ON board_job
    FOR EACH ROW EXECUTE FUNCTION announce_job();
"""


class Migration(migrations.Migration):
    dependencies = [("board", "0001_initial")]
    operations = [migrations.RunSQL([OUTBOX, TRIGGER])]
